package pico

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"pico.invalid/pico/internal/reason"
	"pico.invalid/pico/internal/websocket"
)

const (
	// These are the defaults of the agent's connect.timeout.
	connectTimeout   = 5 * time.Second
	handshakeTimeout = 10 * time.Second
)

var errSameNode = fail(ErrUnavailable, "the endpoint already has a tunnel to this node")

// dialer opens authenticated WebSockets to one server URL.
type dialer struct {
	server    *url.URL
	tls       *tls.Config
	proxy     *proxy
	tokens    *tokenSource
	userAgent string
	lookup    func(ctx context.Context, host string) ([]string, error)
	connect   func(ctx context.Context, network, address string) (net.Conn, error)
	slow      atomic.Pointer[slowHosts]
}

// dialRequest describes a WebSocket to open.
type dialRequest struct {
	path, protocol string
	header         http.Header
	avoidNodes     []string // instance IDs
	renewToken     bool     // whether to wait for a new token after a rejection
	repeatable     bool     // whether a surplus handshake is invisible to services
	turn           turn     // nil unless attempts take turns after TLS
}

// dialResult is an open WebSocket.
type dialResult struct {
	socket *websocket.Conn
	node   string // instance ID, if the node is in a cluster
	token  string
}

func newDialer(config Config, setting, server, userAgent string) (d *dialer, err error) {
	hasTLS := config.TLS != nil
	if !hasTLS {
		config.TLS = &tls.Config{}
	}
	d = &dialer{tls: config.TLS.Clone(), userAgent: userAgent, lookup: net.DefaultResolver.LookupHost}
	d.connect = new(net.Dialer).DialContext
	if config.DialContext != nil {
		d.connect = config.DialContext
		d.lookup = func(_ context.Context, host string) ([]string, error) { return []string{host}, nil }
	}
	if d.server, err = parseServer(setting, server); err != nil {
		return nil, err
	}
	if hasTLS && d.server.Scheme != "https" {
		return nil, fail(ErrConfig, "%s must start with https:// if TLS is set", setting)
	}
	d.tls.NextProtos = []string{"http/1.1"}
	if d.tls.ServerName == "" {
		d.tls.ServerName = d.server.Hostname()
	}
	d.proxy, err = selectProxy(config, d.server)
	return d, err
}

// isPlain reports whether a token would cross a network without TLS.
func (d *dialer) isPlain() bool {
	host := d.server.Hostname()
	ip := net.ParseIP(host)
	local := strings.EqualFold(host, "localhost") || ip.IsLoopback() || ip.IsUnspecified()
	return d.server.Scheme != "https" && (!local || d.proxy != nil)
}

// dial opens a WebSocket with the current token.
func (d *dialer) dial(ctx context.Context, request dialRequest) (dialResult, *failure) {
	token, f := d.tokens.get(ctx)
	if f != nil {
		return dialResult{}, f
	}
	result, f := d.race(ctx, request, token)
	if f == nil {
		d.tokens.accepted()
	} else if f.denied {
		d.tokens.rejected(token)
		if !request.renewToken {
			return result, f
		}
		request.renewToken = false
		if changed, err := d.tokens.replace(ctx, token); changed {
			return d.dial(ctx, request)
		} else if err != nil {
			f.cause = fmt.Errorf("%w; %w", f.cause, err)
		}
	}
	return result, f
}

// handshake closes the socket if it fails.
func (d *dialer) handshake(ctx context.Context, raw net.Conn, request dialRequest, token string) (dialResult, *failure) {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	// A connection from Config.DialContext may not support deadlines.
	stop := context.AfterFunc(ctx, func() { raw.Close() })
	var result dialResult
	socket, f := d.secure(raw)
	if f == nil {
		if request.turn.await(ctx); ctx.Err() == nil {
			result, f = d.upgrade(socket, request, token)
		}
		if f != nil && !f.appliesToAllNodes() {
			request.turn.pass()
		}
	}
	if !stop() || ctx.Err() != nil {
		raw.Close()
		return dialResult{}, fail(ErrUnreachable, "no response to the handshake with %s: %w", d.server.Host, ctx.Err())
	}
	if f != nil {
		raw.Close()
	}
	return result, f
}

func (d *dialer) upgrade(socket net.Conn, request dialRequest, token string) (dialResult, *failure) {
	target := *d.server
	target.Path = strings.TrimSuffix(target.Path, "/") + request.path
	request.header = request.header.Clone()
	request.header.Set("User-Agent", d.userAgent)
	if token != "" {
		request.header.Set("Authorization", "Bearer "+token)
	}
	ws, header, err := websocket.Handshake(socket, &target, request.protocol, request.header)
	var status *websocket.StatusError
	node := header.Get("X-Pico-Node")
	switch {
	case errors.As(err, &status):
		return dialResult{}, rejection(status, token)
	case err != nil:
		return dialResult{}, fail(transportKind(err), "WebSocket handshake with %s: %w", target.Host, err)
	case node != "" && slices.Contains(request.avoidNodes, node):
		ws.WriteClose(reason.Closed)
		return dialResult{}, errSameNode
	}
	return dialResult{ws, node, token}, nil
}

// secure passes through the proxy and starts TLS, where those apply.
func (d *dialer) secure(socket net.Conn) (net.Conn, *failure) {
	if d.proxy != nil {
		target := net.JoinHostPort(d.server.Hostname(), port(d.server))
		var err error
		if socket, err = d.proxy.connect(socket, target, d.userAgent); err != nil {
			return nil, fail(transportKind(err), "CONNECT through %s: %w", d.proxy.url.Host, err)
		}
	}
	if d.server.Scheme != "https" {
		return socket, nil
	}
	secure := tls.Client(socket, d.tls)
	if err := secure.Handshake(); err != nil {
		kind := ErrTLS
		var netErr net.Error
		if errors.As(err, &netErr) || errors.Is(err, io.EOF) {
			kind = transportKind(err)
		}
		return nil, fail(kind, "TLS handshake with %s: %w", d.server.Host, err)
	}
	return secure, nil
}

// transportKind distinguishes TLS errors from network errors. With TLS 1.3, the alert for a
// rejected client certificate arrives after the handshake.
func transportKind(err error) error {
	var op *net.OpError
	var certificate *tls.CertificateVerificationError
	if errors.As(err, &certificate) || errors.As(err, &op) && op.Op == "remote error" {
		return ErrTLS
	}
	return ErrUnreachable
}

func port(u *url.URL) string {
	switch {
	case u.Port() != "":
		return u.Port()
	case u.Scheme == "https":
		return "443"
	}
	return "80"
}
