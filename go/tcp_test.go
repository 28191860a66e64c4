package pico

import (
	"crypto/tls"
	"io"
	"math/rand"
	"net"
	"net/http"
	"os"
	"syscall"
	"testing"
	"time"
)

// forBothEnds runs a test twice, with each end of a TCP connection as the first argument.
func forBothEnds(t *testing.T, test func(t *testing.T, a, b Conn, ownerOfA *Client)) {
	t.Parallel()
	n := startNode(t, openTCP(t))
	for _, name := range []string{"dialed", "accepted"} {
		t.Run(name, func(t *testing.T) {
			agent, client := newClient(t, Config{Server: n.url}), newClient(t, Config{Server: n.url})
			l, err := agent.ListenTCP(testContext(t), name)
			check(t, err)
			if dialed, accepted := connectTCP(t, client, l); name == "dialed" {
				test(t, dialed, accepted, client)
			} else {
				test(t, accepted, dialed, agent)
			}
		})
	}
}

func connectTCP(t *testing.T, c *Client, l *Listener) (dialed, accepted Conn) {
	ctx, result := testContext(t), make(chan Conn, 1)
	go func() {
		conn, _ := l.AcceptContext(ctx)
		result <- conn
	}()
	dialed, err := c.Dial(ctx, l.Addr().String())
	check(t, err)
	accepted = receive(t, result)
	equal(t, accepted.RemoteAddr().(*net.TCPAddr).IP.String(), "127.0.0.1")
	return dialed, accepted
}

func TestTCPHalfCloseLeavesTheOtherDirectionOpen(t *testing.T) {
	forBothEnds(t, func(t *testing.T, a, b Conn, _ *Client) {
		io.WriteString(a, "request")
		check(t, a.CloseWrite())
		equal(t, readAll(t, b), "request")
		io.WriteString(b, "response")
		check(t, b.Close())
		equal(t, readAll(t, a), "response")
		_, err := b.Read(make([]byte, 1))
		matches(t, err, net.ErrClosed)
	})
}

func TestTCPCloseDeliversPendingData(t *testing.T) {
	forBothEnds(t, func(t *testing.T, a, b Conn, _ *Client) {
		data := randomText(4 << 20)
		go func() {
			io.WriteString(a, data)
			a.Close()
		}()
		equal(t, readAll(t, b) == data, true)
		_, err := io.Copy(b, rand.New(rand.NewSource(1)))
		matches(t, err, ErrReset)
	})
}

// fill writes until all buffers on the path are full, and returns the number of bytes.
func fill(t *testing.T, a Conn) int {
	block := make([]byte, 32<<10)
	written, err := a.Write(block)
	for n := 0; err == nil; written += n {
		a.SetWriteDeadline(time.Now().Add(500 * time.Millisecond))
		n, err = a.Write(block)
	}
	matches(t, err, os.ErrDeadlineExceeded)
	return written
}

func TestShutdownDeliversAClosedConnectionToAStalledReader(t *testing.T) {
	forBothEnds(t, func(t *testing.T, a, b Conn, owner *Client) {
		written := fill(t, a)
		check(t, a.Close())
		ctx, result := testContext(t), make(chan error, 1)
		go func() { result <- owner.Shutdown(ctx) }()
		receive(t, owner.open.Done())
		equal(t, len(readAll(t, b)), written)
		// The reader stays open, which must not delay the shutdown.
		check(t, receive(t, result))
	})
}

func TestTCPContinuesAfterADeadline(t *testing.T) {
	forBothEnds(t, func(t *testing.T, a, b Conn, _ *Client) {
		go a.SetReadDeadline(time.Now())
		_, err := a.Read(make([]byte, 1))
		equal(t, err.(net.Error).Timeout(), true)
		a.SetWriteDeadline(time.Now().Add(200 * time.Millisecond))
		n, err := io.Copy(a, rand.New(rand.NewSource(1)))
		matches(t, err, os.ErrDeadlineExceeded)
		a.SetDeadline(time.Time{})
		io.WriteString(b, "reply")
		expect(t, a, "reply")
		go func() {
			io.WriteString(a, "end")
			a.CloseWrite()
		}()
		equal(t, readAll(t, b) == randomText(int(n))+"end", true)
	})
}

func TestTCPAbortIsNotEOF(t *testing.T) {
	forBothEnds(t, func(t *testing.T, _, b Conn, owner *Client) {
		owner.Close()
		_, err := io.ReadAll(b)
		matches(t, err, ErrReset)
	})
}

func TestPrivateEndpointAdmitsOnlyItsUser(t *testing.T) {
	t.Parallel()
	n := startNode(t, requireTokens(t))
	owner := newClient(t, Config{Server: n.url, Token: signToken("owner", time.Hour)})
	_, err := owner.Dial(testContext(t), "shop")
	matches(t, err, ErrUnavailable)
	l, err := owner.ListenPrivateTCP(testContext(t), "shop")
	check(t, err)
	connectTCP(t, owner, l)
	_, err = newClient(t, Config{Server: n.url, Token: signToken("other", time.Hour)}).Dial(testContext(t), "shop")
	matches(t, err, ErrForbidden)
}

func TestSharedTCPAdmitsOnlyListedUsers(t *testing.T) {
	t.Parallel()
	n := startNode(t, requireTokens(t))
	login := func(user string) *Client {
		return newClient(t, Config{Server: n.url, Token: signTokenFor(user, time.Hour, user, user+"-*")})
	}
	owner := newClient(t, Config{Server: n.url, Token: signToken("owner", time.Hour)})
	_, err := owner.ListenSharedTCP(testContext(t), "shop", "bob eve")
	matches(t, err, ErrConfig)
	l, err := owner.ListenSharedTCP(testContext(t), "shop", "bob")
	check(t, err)
	connectTCP(t, login("bob"), l)
	_, err = login("eve").Dial(testContext(t), "shop")
	matches(t, err, ErrForbidden)
}

func TestExitAfterCloseDeliversToAStalledReader(t *testing.T) {
	t.Parallel()
	n := startNode(t, openTCP(t))
	readers := map[io.Reader]int{}
	for _, name := range []string{"listener-first", "connection-first"} {
		c := newClient(t, Config{Server: n.url})
		l, err := c.ListenTCP(testContext(t), name)
		check(t, err)
		reader := n.open(t, "CONNECT "+name+":1", "\r\n")
		conn, err := l.AcceptContext(testContext(t))
		check(t, err)
		reader.response(200)
		readers[reader.input] = fill(t, conn)
		if name == "listener-first" {
			l.Close()
		}
		conn.Close()
		l.Close()
		c.Close() // like the exit of the process
	}
	// The node gives up on incomplete output after the time for which a silent node delays Close.
	for i := 0; i < 2; i++ {
		_, _, silent := startMock(t)
		silent.Close()
	}
	for reader, written := range readers {
		equal(t, len(readAll(t, reader)), written)
	}
}

func TestResetFollowsTheDataAndIsNotEOF(t *testing.T) {
	forBothEnds(t, func(t *testing.T, a, b Conn, _ *Client) {
		io.WriteString(a, "part")
		check(t, Reset(tls.Client(a, nil)))
		data, err := io.ReadAll(b)
		equal(t, string(data), "part")
		matches(t, err, ErrReset)
		matches(t, err, syscall.ECONNRESET)
		matches(t, Reset(a), net.ErrClosed)
	})
}

func TestAddressesAndEdgeCasesAreThoseOfASocket(t *testing.T) {
	forBothEnds(t, func(t *testing.T, a, _ Conn, _ *Client) {
		for _, address := range []net.Addr{a.LocalAddr(), a.RemoteAddr()} {
			_, _, err := net.SplitHostPort(address.String())
			check(t, err)
		}
		_, err := a.Read(nil)
		check(t, err)
		check(t, a.Close())
		_, err = a.Read(nil)
		for _, err := range []error{err, a.CloseWrite(), a.SetDeadline(time.Time{}), a.Close()} {
			matches(t, err, net.ErrClosed)
		}
	})
}

func TestDialContextFitsAnHTTPTransport(t *testing.T) {
	t.Parallel()
	c := newClient(t, Config{Server: startNode(t, openTCP(t)).url})
	l, err := c.ListenTCP(testContext(t), "api")
	check(t, err)
	serve(l, func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, r.Host) })
	response, err := (&http.Client{Transport: &http.Transport{DialContext: c.DialContext}}).Get("http://api:81")
	check(t, err)
	equal(t, readAll(t, response.Body), "api:81")
	for network, address := range map[string]string{"udp": "api:1", "tcp": "127.0.0.1:1", "tcp4": ":1"} {
		conn, err := c.DialContext(testContext(t), network, address)
		matches(t, err, ErrConfig)
		equal(t, conn, nil)
	}
}

func TestClosingTheListenerDoesNotResetAReaderThatStillSends(t *testing.T) {
	t.Parallel()
	n := startNode(t, openTCP(t))
	l, err := newClient(t, Config{Server: n.url}).ListenTCP(testContext(t), "db")
	check(t, err)
	reader, conn := connectTCP(t, newClient(t, Config{Server: n.url}), l)
	written, tunnel := fill(t, conn), l.pool.drain()[0]
	io.WriteString(reader, "ping")
	expect(t, conn, "p")
	check(t, conn.Close())
	check(t, l.Close())
	equal(t, tunnel.Status().Calls, 1)
	equal(t, len(readAll(t, reader)), written)
}
