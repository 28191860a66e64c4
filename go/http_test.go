package pico

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"math/rand"
	"net"
	"net/http"
	"strings"
	"testing"
)

// serveThroughNode starts a node and serves the endpoint "shop".
func serveThroughNode(t *testing.T, handler http.HandlerFunc, flags ...string) *node {
	t.Parallel()
	n := startNode(t, flags...)
	serve(listen(t, newClient(t, Config{Server: "http://" + n.upstream})), handler)
	return n
}

// rawClient is an HTTP/1.1 connection to a node.
type rawClient struct {
	t *testing.T
	*net.TCPConn
	input *bufio.Reader
}

// open sends a request line, then the headers for routing, and then rest.
func (n *node) open(t *testing.T, methodAndPath, rest string) rawClient {
	socket, err := net.Dial("tcp", n.proxy)
	check(t, err)
	context.AfterFunc(testContext(t), func() { socket.Close() })
	fmt.Fprintf(socket, "%s HTTP/1.1\r\nHost: shop.pico.test\r\n%s", methodAndPath, rest)
	return rawClient{t, socket.(*net.TCPConn), bufio.NewReader(socket)}
}

func (c rawClient) response(status int) *http.Response {
	c.t.Helper()
	response, err := http.ReadResponse(c.input, nil)
	check(c.t, err)
	equal(c.t, response.StatusCode, status)
	return response
}

func randomText(size int) string {
	data := make([]byte, size)
	rand.New(rand.NewSource(1)).Read(data)
	return string(data)
}

func TestOnlyAPublicListenerServesWithoutARule(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	closed, err := newClient(t, Config{Server: n.url}).Listen(testContext(t), "shop")
	check(t, err)
	serve(closed, echo)
	n.open(t, "GET /", "\r\n").response(403)
	closed.Close()

	n = startNode(t)
	public, err := newClient(t, Config{Server: n.url}).ListenPublic(testContext(t), "shop")
	check(t, err)
	serve(public, echo)
	n.open(t, "GET /", "\r\n").response(200)
}

func TestRemoteAddrIsTheClient(t *testing.T) {
	handler := func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, r.RemoteAddr, r.Header.Get("X-Pico-Client"))
	}
	for want, flags := range map[string][]string{"127.0.0.1:0": nil, "192.0.2.7:0": {"--proxy.trusted-proxies=127.0.0.0/8", "--proxy.agents=false"}} {
		want, flags := want, flags
		t.Run(want, func(t *testing.T) {
			c := serveThroughNode(t, handler, flags...).open(t, "GET /",
				"X-Forwarded-For: 192.0.2.7\r\nX-Pico-Client: 192.0.2.8\r\nX-Pico-Addresses: 192.0.2.9:1 192.0.2.9:2\r\n\r\n")
			equal(t, readAll(t, c.response(200).Body), want)
		})
	}
}

func TestLargeBodiesStreamInBothDirections(t *testing.T) {
	n, body := serveThroughNode(t, echo), randomText(6<<20)
	for _, reader := range []io.Reader{strings.NewReader(body), io.MultiReader(strings.NewReader(body))} {
		got, err := post(n.url, reader)
		check(t, err)
		equal(t, got == body, true)
	}
}

func TestStalledDownloadDoesNotBlockOtherRequests(t *testing.T) {
	failed := make(chan error, 1)
	n := serveThroughNode(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/endless" {
			_, err := io.Copy(w, rand.New(rand.NewSource(1)))
			failed <- err
		}
	})
	stalled := n.open(t, "GET /endless", "\r\n")
	stalled.response(200)
	for i := 0; i < 50; i++ {
		n.open(t, "GET /", "\r\n").response(200)
	}
	stalled.Close()
	matches(t, receive(t, failed), ErrReset)
}

func TestEventsStreamUntilTheClientCancels(t *testing.T) {
	canceled := make(chan struct{})
	c := serveThroughNode(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/event-stream")
		io.WriteString(w, "data: 1\n\n")
		w.(http.Flusher).Flush()
		<-r.Context().Done()
		close(canceled)
	}).open(t, "GET /", "\r\n")
	expect(t, c.response(200).Body, "data: 1\n\n")
	equal(t, isClosed(canceled), false)
	c.Close()
	receive(t, canceled)
}

func TestResponsesWithoutABodyEnd(t *testing.T) {
	n := serveThroughNode(t, func(w http.ResponseWriter, r *http.Request) {
		var status int
		fmt.Sscanf(r.URL.Path, "/%d", &status)
		w.WriteHeader(status)
		io.WriteString(w, "body")
	})
	c := n.open(t, "HEAD /200", "\r\n")
	equal(t, c.response(200).ContentLength, 4)
	for _, status := range []int{204, 304, 200} {
		fmt.Fprintf(c, "GET /%d HTTP/1.1\r\nHost: shop.pico.test\r\n\r\n", status)
		c.response(status)
	}
}

func TestInterimResponsesAndTrailersAreForwarded(t *testing.T) {
	c := serveThroughNode(t, func(w http.ResponseWriter, r *http.Request) {
		w.WriteHeader(103)
		w.Header().Set("Trailer", "Sum")
		body, _ := io.ReadAll(r.Body)
		w.Write(body)
		w.Header().Set("Sum", r.Trailer.Get("Sum"))
	}).open(t, "POST /", "Expect: 100-continue\r\nTE: trailers\r\nTrailer: Sum\r\nTransfer-Encoding: chunked\r\n\r\n")
	c.response(103)
	c.response(100)
	io.WriteString(c, "2\r\nhi\r\n0\r\nSum: 7\r\n\r\n")
	response := c.response(200)
	equal(t, readAll(t, response.Body), "hi")
	equal(t, response.Trailer.Get("Sum"), "7")
}

func TestEarlyResponsesRejectOrAcceptTheBody(t *testing.T) {
	bodies := make(chan string, 1)
	n := serveThroughNode(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/reject" {
			http.Error(w, "no", 413)
			return
		}
		w.WriteHeader(204)
		w.(http.Flusher).Flush()
		body, _ := io.ReadAll(r.Body)
		bodies <- string(body)
	})
	equal(t, readAll(t, n.open(t, "POST /reject", "Content-Length: 99999999\r\n\r\na").response(413).Body), "no\n")
	c := n.open(t, "POST /", "Content-Length: 2\r\n\r\n")
	c.response(204)
	io.WriteString(c, "hi")
	equal(t, receive(t, bodies), "hi")
}

func TestPanicNeverLooksLikeACompleteResponse(t *testing.T) {
	proceed := make(chan struct{})
	n := serveThroughNode(t, func(w http.ResponseWriter, r *http.Request) {
		for name, values := range r.URL.Query() {
			w.Header()[name] = values
		}
		io.WriteString(w, "part")
		w.(http.Flusher).Flush()
		<-proceed
		panic("test")
	})
	for _, query := range []string{"", "Content-Length=9", "Transfer-Encoding=identity"} {
		body := n.open(t, "GET /?"+query, "\r\n").response(200).Body
		proceed <- struct{}{}
		if _, err := io.ReadAll(body); err == nil {
			t.Errorf("the response to %q looks complete", query)
		}
	}
}

func TestTruncatedUploadIsAnError(t *testing.T) {
	results := make(chan error, 1)
	n := serveThroughNode(t, func(_ http.ResponseWriter, r *http.Request) {
		_, err := io.ReadAll(r.Body)
		results <- err
	})
	for _, framing := range []string{"Content-Length: 99", "Transfer-Encoding: chunked"} {
		c := n.open(t, "POST /", "Expect: 100-continue\r\n"+framing+"\r\n\r\n")
		c.response(100)
		io.WriteString(c, "1\r\na\r\n")
		c.Close()
		matches(t, receive(t, results), ErrReset)
	}
}

func TestHijackedConnectionIsRaw(t *testing.T) {
	const upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
	c := serveThroughNode(t, func(w http.ResponseWriter, _ *http.Request) {
		conn, buffered, _ := w.(http.Hijacker).Hijack()
		defer conn.Close()
		io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\n"+upgrade)
		io.Copy(conn, buffered)
		io.WriteString(conn, "bye")
	}).open(t, "GET /", upgrade+"early")
	c.response(101)
	expect(t, c.input, "early")
	io.WriteString(c, "good")
	c.CloseWrite()
	equal(t, readAll(t, c.input), "goodbye")
}

func TestCloseCompletesAResponseWithoutALength(t *testing.T) {
	n := serveThroughNode(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/hijack" {
			conn, _, _ := w.(http.Hijacker).Hijack()
			io.WriteString(conn, "HTTP/1.0 200 OK\r\n\r\nbody")
			conn.Close()
			return
		}
		w.Header().Set("Transfer-Encoding", "identity")
		io.WriteString(w, "body")
	})
	for _, request := range []string{"GET /", "GET /hijack"} {
		equal(t, readAll(t, n.open(t, request, "\r\n").response(200).Body), "body")
	}
}

func TestDeclinedUpgradeDoesNotCancelTheHandler(t *testing.T) {
	result := make(chan context.Context, 1)
	done := make(chan struct{})
	defer close(done)
	n := serveThroughNode(t, func(w http.ResponseWriter, r *http.Request) {
		w.WriteHeader(204)
		w.(http.Flusher).Flush()
		if r.Header.Get("Upgrade") != "" {
			result <- r.Context()
			<-done
		}
	})
	n.open(t, "GET /", "Connection: Upgrade\r\nUpgrade: x\r\n\r\n").response(204)
	n.open(t, "GET /", "\r\n").response(204)
	check(t, receive(t, result).Err())
}
