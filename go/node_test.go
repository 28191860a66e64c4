package pico

import (
	"bufio"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

var httpClient = &http.Client{Timeout: patience, Transport: &http.Transport{MaxIdleConnsPerHost: 16}}

// node is a "pico server" process that accepts agents on its proxy port. It has a public URL, so it
// is not a trial server, and serves only the endpoints that are declared public.
type node struct {
	url, proxy, upstream, admin, gossip string
	process                             *os.Process
	exited                              chan struct{}
}

func startNode(t *testing.T, flags ...string) *node {
	t.Helper()
	binary := os.Getenv("PICO_BIN")
	if binary == "" {
		t.Skip("set PICO_BIN to the path of a pico binary to run the tests that need a node")
	}
	n := &node{exited: make(chan struct{})}
	ports := map[string]*string{"proxy": &n.proxy, "upstream": &n.upstream, "admin": &n.admin, "gossip": &n.gossip}
	args := []string{"server", "--workers=1", "--proxy.public-url=http://*.pico.test"}
	for name := range ports {
		args = append(args, "--"+name+".bind-addr=127.0.0.1:0")
	}
	command := exec.Command(binary, append(args, flags...)...)
	command.Dir, command.Env = t.TempDir(), []string{"PICO_PROXY_AGENTS=true"}
	stderr, err := command.StderrPipe()
	check(t, err)
	check(t, command.Start())
	n.process = command.Process
	var log strings.Builder
	ready := make(chan bool, 2)
	go func() {
		defer close(n.exited)
		for lines := bufio.NewScanner(stderr); lines.Scan(); {
			fmt.Fprintln(&log, lines.Text())
			var entry struct{ Message, Port, Address string }
			json.Unmarshal(lines.Bytes(), &entry)
			switch entry.Message {
			case "listening":
				*ports[entry.Port] = entry.Address
			case "ready":
				ready <- true
			}
		}
		close(ready)
		command.Wait()
	}()
	t.Cleanup(func() {
		if n.stop(t, syscall.SIGKILL); t.Failed() {
			t.Logf("log of node %s:\n%s", n.proxy, log.String()[max(0, log.Len()-3000):])
		}
	})
	equal(t, receive(t, ready), true)
	n.url = "http://" + n.proxy
	return n
}

func (n *node) stop(t *testing.T, signal os.Signal) {
	n.process.Signal(signal)
	receive(t, n.exited)
}

func (n *node) status(t *testing.T, path string) string {
	response, err := httpClient.Get("http://" + n.admin + "/status/" + path)
	check(t, err)
	defer response.Body.Close()
	return readAll(t, response.Body)
}

// awaitUpstreams waits until the node has routes to the given number of tunnels for "shop".
func (n *node) awaitUpstreams(t *testing.T, count int) {
	t.Helper()
	eventually(t, "routes", func() bool {
		var endpoint struct{ Upstreams int }
		check(t, json.Unmarshal([]byte(n.status(t, "endpoints/shop")), &endpoint))
		return endpoint.Upstreams == count
	})
}

// post sends a request to "shop" that neither net/http nor a node may repeat once it has started.
func post(url string, body io.Reader) (string, error) {
	request, _ := http.NewRequest(http.MethodPost, url, body)
	request.Host = "shop.pico.test"
	response, err := httpClient.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	data, err := io.ReadAll(response.Body)
	if response.StatusCode != 200 {
		err = fmt.Errorf("%s: %s", response.Status, data)
	}
	return string(data), err
}

func checkEcho(t *testing.T, n *node) {
	t.Helper()
	body, err := post(n.url, strings.NewReader("hello"))
	check(t, err)
	equal(t, body, "hello")
}

func writeFile(t *testing.T, contents string) string {
	path := filepath.Join(t.TempDir(), "file")
	check(t, os.WriteFile(path, []byte(contents), 0o600))
	return path
}

// openTCP returns the flag that lets clients without a token connect to all TCP endpoints.
func openTCP(t *testing.T) string {
	return "--proxy.endpoints-file=" + writeFile(t, "- { endpoint: '*', access: public }")
}

var signingKey = []byte(randomText(32))

func requireTokens(t *testing.T) string {
	return "--upstream.auth.keys-file=" + writeFile(t, base64.StdEncoding.EncodeToString(signingKey))
}

func signToken(subject string, lifetime time.Duration) string {
	return signTokenFor(subject, lifetime, "shop")
}

func signTokenFor(subject string, lifetime time.Duration, endpoints ...string) string {
	encode, now := base64.RawURLEncoding.EncodeToString, time.Now()
	claims := fmt.Sprintf(`{"aud":"pico-upstream","endpoints":["%s"],"sub":%q,"iat":%d,"exp":%d}`, strings.Join(endpoints, `","`), subject, now.Unix(), now.Add(lifetime).Unix())
	signed := encode([]byte(`{"alg":"HS256"}`)) + "." + encode([]byte(claims))
	mac := hmac.New(sha256.New, signingKey)
	mac.Write([]byte(signed))
	return signed + "." + encode(mac.Sum(nil))
}

// relay copies data between a socket and a new connection to address.
func relay(socket net.Conn, address string) {
	defer socket.Close()
	target, err := net.Dial("tcp", address)
	if err != nil {
		return
	}
	go func() {
		io.Copy(target, socket)
		target.Close()
	}()
	io.Copy(socket, target)
}
