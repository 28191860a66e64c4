package pico

import (
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"sync"
	"time"

	"pico.invalid/pico/internal/websocket"
)

// proxy is an HTTP forward proxy (spec/agent.md).
type proxy struct {
	url *url.URL
	tls *tls.Config

	mu          sync.Mutex
	rejections  int
	pausedUntil time.Time
}

var errProxyCredentials = errors.New(
	"the proxy rejected the credentials with status 407; only Basic authentication is supported")

// selectProxy returns nil for a direct connection.
func selectProxy(config Config, server *url.URL) (*proxy, error) {
	choose := config.Proxy
	if choose == nil {
		if server.Scheme != "https" {
			return nil, nil
		}
		choose = http.ProxyFromEnvironment
	}
	u, err := choose(&http.Request{Method: http.MethodGet, URL: server, Header: http.Header{}})
	switch {
	case err == nil && u == nil:
		return nil, nil
	case err == nil && isHTTP(u) && u.Hostname() != "":
		return &proxy{url: u, tls: &tls.Config{ServerName: u.Hostname(), RootCAs: config.TLS.RootCAs}}, nil
	case config.Proxy == nil:
		config.Logger.Warn("ignoring HTTPS_PROXY, which is not an http:// or https:// URL")
		return nil, nil
	}
	// The function's error could quote a URL with a password.
	return nil, fail(ErrConfig, "Proxy must return an http:// or https:// URL, or nil")
}

// connect asks the proxy at the other end of socket for a connection to target.
func (p *proxy) connect(socket net.Conn, target, userAgent string) (net.Conn, error) {
	if p.paused() {
		return nil, errProxyCredentials
	}
	if p.url.Scheme == "https" {
		socket = tls.Client(socket, p.tls)
	}
	header := http.Header{"User-Agent": {userAgent}}
	if user := p.url.User; user != nil {
		password, _ := user.Password()
		header.Set("Proxy-Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(user.Username()+":"+password)))
	}
	request := &http.Request{Method: http.MethodConnect, URL: &url.URL{Host: target}, Header: header}
	response, rest, err := websocket.RoundTrip(socket, request)
	if err != nil {
		return nil, err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case response.StatusCode == http.StatusProxyAuthRequired && p.url.User != nil:
		// Repeated failures can lock the account, so pause for 15 s, then 1, 4 and 16 minutes.
		if now := time.Now(); now.After(p.pausedUntil) {
			p.pausedUntil = now.Add(15 * time.Second << (2 * min(p.rejections, 3)))
			p.rejections++
		}
		return nil, errProxyCredentials
	case response.StatusCode/100 != 2:
		return nil, fmt.Errorf("the proxy responded with status %d", response.StatusCode)
	case len(rest) > 0:
		return nil, errors.New("the server sent data before the handshake, so it is not a Pico node")
	}
	p.rejections = 0
	return socket, nil
}

func (p *proxy) paused() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return time.Now().Before(p.pausedUntil)
}
