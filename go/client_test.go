package pico

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"io"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"
)

// newCertificate returns a PEM file with a self-signed certificate and its key, and a
// configuration that trusts and presents that certificate.
func newCertificate(t *testing.T) (string, *tls.Config) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(t, err)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		DNSNames: []string{"pico.test"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
	}
	template.Subject.CommonName = "pico.test"
	certificate, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	check(t, err)
	private, err := x509.MarshalPKCS8PrivateKey(key)
	check(t, err)
	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate})
	text = append(text, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})...)
	config := &tls.Config{RootCAs: x509.NewCertPool(), Certificates: []tls.Certificate{{Certificate: [][]byte{certificate}, PrivateKey: key}}}
	config.RootCAs.AppendCertsFromPEM(text)
	return writeFile(t, string(text)), config
}

// proxyTo is a forward proxy that requires the credentials a:b and resolves pico.test to the node.
func proxyTo(n *node) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.RequestURI != "pico.test:443" || r.Header.Get("Proxy-Authorization") != "Basic YTpi" {
			w.WriteHeader(403)
			return
		}
		socket, _, _ := w.(http.Hijacker).Hijack()
		io.WriteString(socket, "HTTP/1.1 200 OK\r\n\r\n")
		relay(socket, n.upstream)
	}
}

func TestListenReportsURLsAndTheProduct(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	product, version := strings.Repeat("a", 64), strings.Repeat("1", 64)
	l := listen(t, newClient(t, Config{Server: n.url, Product: product, ProductVersion: version}))
	equal(t, strings.Join(l.URLs(), " "), "http://shop.pico.test")
	eventually(t, "the product", func() bool { return strings.Contains(n.status(t, "agents"), product+"/"+version) })
}

func TestListenTriesTheNextAddress(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	gateway := startResponder(t, http.NotFound)
	b := startBalancer(t, n, &node{upstream: strings.TrimPrefix(gateway, "http://")}) // the gateway is first
	c := newClient(t, Config{Server: b.url})
	lookups := 0
	c.upstream.lookup = func(context.Context, string) ([]string, error) {
		lookups++
		return []string{"127.0.0.1", "127.0.0.1"}, nil
	}
	listen(t, c)
	equal(t, b.agents.Load() > int64(lookups), true)
}

func TestMutualTLS(t *testing.T) {
	t.Parallel()
	file, config := newCertificate(t)
	n := startNode(t, "--upstream.tls.cert="+file, "--upstream.tls.client-ca="+file, "--proxy.agents=false")
	server := "https://" + n.upstream
	matches(t, listenError(t, Config{Server: server}), ErrTLS)
	matches(t, listenError(t, Config{Server: server, TLS: &tls.Config{RootCAs: config.RootCAs}}), ErrTLS)
	serve(listen(t, newClient(t, Config{Server: server, TLS: config})), echo)
	checkEcho(t, n)
}

func TestProxyWithTLS(t *testing.T) {
	t.Parallel()
	file, config := newCertificate(t)
	n := startNode(t, "--upstream.tls.cert="+file)
	server := httptest.NewTLSServer(proxyTo(n))
	defer server.Close()
	config.RootCAs.AddCert(server.Certificate())
	address := &url.URL{Scheme: "https", Host: server.Listener.Addr().String(), User: url.UserPassword("a", "b")}
	serve(listen(t, newClient(t, Config{Server: "https://pico.test", TLS: config, Proxy: http.ProxyURL(address)})), echo)
	checkEcho(t, n)
}

func TestExternalModuleServesThroughHTTPSProxyVariable(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("the test needs SSL_CERT_FILE")
	}
	t.Parallel()
	file, _ := newCertificate(t)
	n, dir := startNode(t, "--upstream.tls.cert="+file, requireTokens(t)), t.TempDir()
	checkout, err := os.Getwd()
	check(t, err)
	// Go cannot vendor a module whose replacement path contains a space.
	check(t, os.Symlink(checkout, filepath.Join(dir, "pico")))
	source, err := os.ReadFile("testdata/shop/main.go")
	check(t, err)
	check(t, os.WriteFile(filepath.Join(dir, "main.go"), source, 0o600))
	for _, args := range [][]string{
		{"mod", "init", "shop"},
		{"mod", "edit", "-replace", "pico.invalid/pico=./pico"},
		{"mod", "tidy"},
		{"mod", "vendor"},
		{"build", "-buildvcs=false"},
	} {
		command := exec.Command("go", args...)
		command.Dir, command.Env = dir, append(os.Environ(), "GOPROXY=off", "GOWORK=off")
		if output, err := command.CombinedOutput(); err != nil {
			t.Fatalf("go %v: %v\n%s", args, err, output)
		}
	}
	program := exec.CommandContext(testContext(t), filepath.Join(dir, "shop"), writeFile(t, signToken("user", time.Hour)))
	program.Env = []string{"SSL_CERT_FILE=" + file, "HTTPS_PROXY=" + strings.Replace(startResponder(t, proxyTo(n)), "//", "//a:b@", 1)}
	program.Stderr = os.Stderr
	check(t, program.Start())
	defer program.Wait()
	defer program.Process.Kill()
	n.awaitUpstreams(t, 1)
	checkEcho(t, n)
}
