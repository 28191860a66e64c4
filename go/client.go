package pico

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"pico.invalid/pico/internal/rpc"
	"pico.invalid/pico/internal/tcp"
	"pico.invalid/pico/internal/tunnel"
)

const (
	// defaultTimeout applies to Listen and Dial if the context has no deadline.
	defaultTimeout = 10 * time.Second
	// defaultStreams is high because WebSockets and TCP connections are long-lived.
	defaultStreams = 16384
	// maxStreams is the highest value of a node's upstream.limit.streams.
	maxStreams = 1 << 20
)

var errClientClosed = fmt.Errorf("pico: the client is closed: %w", net.ErrClosed)

// Client serves and dials the endpoints of one cluster. It is safe for concurrent use.
// Release it with Shutdown or Close.
type Client struct {
	upstream, proxyPort *dialer
	hello               rpc.Hello
	instance            string
	replicas            replicas
	streams             uint64 // 0 for the defaults
	log                 *slog.Logger

	open, alive context.Context // canceled at the start and at the end of a shutdown
	stop, abort context.CancelFunc

	mu        sync.Mutex // orders new listeners and connections with the start of a shutdown
	listeners sync.WaitGroup
	dialed    sync.Map // set of *tcp.Conn
}

// NewClient validates the configuration and returns a client. It does not connect to the server.
func NewClient(config Config) (*Client, error) {
	if config.Logger == nil {
		config.Logger = slog.New(slog.NewTextHandler(io.Discard, nil))
	}
	if config.TCPServer == "" {
		config.TCPServer = config.Server
	}
	c := &Client{log: config.Logger}
	c.alive, c.abort = context.WithCancel(context.Background())
	c.open, c.stop = context.WithCancel(c.alive)
	if err := c.configure(config); err != nil {
		c.abort()
		return nil, err
	}
	return c, nil
}

func (c *Client) configure(config Config) error {
	software, err := config.software()
	if err != nil {
		return err
	}
	if config.MaxStreams < 0 || config.MaxStreams > maxStreams {
		return fail(ErrConfig, "MaxStreams must be from 1 to %d, or 0 for the default", maxStreams)
	}
	c.streams = uint64(config.MaxStreams)
	var instance [8]byte
	if _, err := rand.Read(instance[:]); err != nil {
		return err
	}
	// The name is optional, and 63 characters fit in its 255 bytes.
	host, _ := os.Hostname()
	c.hello, c.instance = rpc.NewHello(fmt.Sprintf("%.63s", printable(host)), software), hex.EncodeToString(instance[:])
	c.replicas = newReplicas(config, host)
	if c.upstream, err = newDialer(config, "Server", config.Server, software); err != nil {
		return err
	}
	c.proxyPort = c.upstream
	if config.TCPServer != config.Server {
		if c.proxyPort, err = newDialer(config, "TCPServer", config.TCPServer, software); err != nil {
			return err
		}
	}
	tokens, err := newTokenSource(c.alive, config, c.upstream.isPlain() || c.proxyPort.isPlain())
	c.upstream.tokens, c.proxyPort.tokens = tokens, tokens
	return err
}

// Listen registers an HTTP endpoint, and returns once the endpoint is online. Each accepted
// connection carries one HTTP/1.1 request, which may be an upgrade such as a WebSocket.
//
// Listen renews a rejected token once. It fails if a node still rejects the token or the endpoint, or
// if Config.TokenFunc fails. It retries other failures until ctx is done, or for 10 seconds if ctx
// has no deadline. The error then matches both the cause and the context's error. The listener
// outlives ctx.
//
// The endpoint is closed unless a rule or token of the server admits clients. To open it to anyone,
// use [Client.ListenPublic].
func (c *Client) Listen(ctx context.Context, endpoint string) (*Listener, error) {
	return c.listen(ctx, endpoint, "", nil)
}

// ListenPublic is like Listen, but declares that anyone may use the endpoint. The declaration lifts
// only the default refusal. The server's rules and tokens still apply.
func (c *Client) ListenPublic(ctx context.Context, endpoint string) (*Listener, error) {
	return c.listen(ctx, endpoint, "", http.Header{"X-Pico-Audience": {"public"}})
}

// ListenTCP is like Listen, but registers a TCP endpoint.
func (c *Client) ListenTCP(ctx context.Context, endpoint string) (*Listener, error) {
	return c.listen(ctx, endpoint, "/tcp", nil)
}

// ListenPrivateTCP is like ListenTCP, but admits only clients that have a token of the same user.
// It fails with [ErrConfig] if the server does not require tokens from agents.
func (c *Client) ListenPrivateTCP(ctx context.Context, endpoint string) (*Listener, error) {
	return c.listen(ctx, endpoint, "/tcp/private", nil)
}

// ListenSharedTCP is like ListenPrivateTCP, but also admits the logins of these users of the server.
// They can connect to the endpoint, but cannot serve it.
func (c *Client) ListenSharedTCP(ctx context.Context, endpoint string, users ...string) (*Listener, error) {
	for _, user := range users {
		if len(user) == 0 || len(user) > 32 || strings.Trim(user, "abcdefghijklmnopqrstuvwxyz0123456789") != "" {
			return nil, fail(ErrConfig, "a user's name must have 1 to 32 lowercase letters and digits")
		}
	}
	list := append([]string{strconv.FormatInt(time.Now().Unix(), 10)}, users...)
	return c.listen(ctx, endpoint, "/tcp/private", http.Header{"X-Pico-Colleagues": {strings.Join(list, " ")}})
}

func (c *Client) listen(ctx context.Context, endpoint, suffix string, access http.Header) (*Listener, error) {
	l := &Listener{
		endpoint: endpoint, tcp: suffix != "",
		queue: make(chan *tunnel.Stream, backlog), closed: make(chan struct{}),
	}
	if err := checkEndpoint(endpoint, l.tcp); err != nil {
		return nil, err
	}
	replica, err := c.replicas.next()
	if err != nil {
		return nil, err
	}
	if !c.ifOpen(func() { c.listeners.Add(1) }) {
		return nil, errClientClosed
	}
	config := tunnel.Config{Hello: c.hello, Offer: l.offer}
	config.Hello.Streams = defaultStreams
	if c.streams > 0 {
		config.Hello.Streams = c.streams
	}
	l.pool = newPool(c, endpoint, "/pico/v1/listener/"+endpoint+suffix, config)
	l.pool.access = access
	l.pool.replica = replica
	ctx, cancel := c.limit(ctx)
	defer cancel()
	err = l.pool.connectFirst(ctx)
	go func() {
		defer c.listeners.Done()
		if err == nil {
			l.pool.maintain()
		} else {
			l.stopAccepting()
		}
		l.pool.drain()
		l.pool.running.Wait()
		l.stopAccepting()
	}()
	// The name is valid, so this is how a node refuses the kind of endpoint.
	if suffix == "/tcp/private" && errors.Is(err, ErrConfig) && strings.Contains(err.Error(), "invalid_endpoint") {
		return nil, fail(ErrConfig, "a private endpoint needs a server that requires tokens from agents")
	}
	if err != nil {
		return nil, err
	}
	return l, nil
}

// Dial connects to a TCP endpoint. It tries each of the server's addresses, and renews a rejected
// token once. It gives up when ctx is done, or after 10 seconds if ctx has no deadline. The
// connection outlives ctx.
func (c *Client) Dial(ctx context.Context, endpoint string) (Conn, error) {
	return c.dial(ctx, endpoint, "0")
}

// DialContext is like Dial, with the signature that [http.Transport] and database drivers expect.
// The address's host is the endpoint's name, and its optional port appears only in RemoteAddr.
func (c *Client) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	if !slices.Contains([]string{"tcp", "tcp4", "tcp6", "pico"}, network) {
		return nil, fail(ErrConfig, "%w; use tcp", net.UnknownNetworkError(network))
	}
	endpoint, port, err := net.SplitHostPort(address)
	if err != nil {
		endpoint, port = address, "0"
	}
	if net.ParseIP(endpoint) != nil {
		return nil, fail(ErrConfig, "%s is an IP address, not an endpoint name; disable the caller's DNS lookup or proxy", endpoint)
	}
	return c.dial(ctx, endpoint, port)
}

func (c *Client) dial(ctx context.Context, endpoint, port string) (Conn, error) {
	if err := checkEndpoint(endpoint, true); err != nil {
		return nil, err
	}
	if c.open.Err() != nil {
		return nil, errClientClosed
	}
	ctx, cancel := c.limit(ctx)
	defer cancel()
	// This header keeps a node without TCP support from passing the token to an HTTP endpoint.
	header := http.Header{"X-Pico-Endpoint": {"/tcp"}}
	request := dialRequest{path: "/pico/v1/tcp/" + endpoint, protocol: "pico.tcp.v1", header: header, renewToken: true}
	result, f := c.proxyPort.dial(ctx, request)
	if f != nil {
		return nil, withContext(ctx, f)
	}
	stream := tcp.Start(result.socket)
	if !c.ifOpen(func() { c.dialed.Store(stream, nil) }) {
		stream.Shutdown(ctx)
		return nil, errClientClosed
	}
	stream.AfterDone(func() { c.dialed.Delete(stream) })
	return &conn{stream: stream, local: &net.TCPAddr{IP: net.IPv4zero}, remote: endpointAddr(endpoint + ":" + port)}, nil
}

// Shutdown unregisters all endpoints and waits for their requests and connections to finish.
// Each listener accepts the requests that are already on their way, and closes after the last
// has finished. Shutdown then resets any open connections from Dial, and waits for closed
// connections to deliver their output. An idle connection to a TCP endpoint does not finish by
// itself, so shut down the server that has accepted it first.
//
// If ctx is done first, Shutdown aborts everything and returns the context's error.
func (c *Client) Shutdown(ctx context.Context) error {
	c.ifOpen(c.stop)
	defer c.abort()
	stop := context.AfterFunc(ctx, c.abort)
	c.listeners.Wait()
	var dialed []*tcp.Conn
	c.dialed.Range(func(stream, _ any) bool {
		dialed = append(dialed, stream.(*tcp.Conn))
		return true
	})
	inParallel(dialed, func(stream *tcp.Conn) { stream.Shutdown(c.alive) })
	if !stop() {
		return ctx.Err()
	}
	return nil
}

// Close closes all listeners and resets all connections immediately.
func (c *Client) Close() error {
	c.abort()
	return c.Shutdown(context.Background())
}

// ifOpen calls f under the lock and returns true, unless a shutdown has started.
func (c *Client) ifOpen(f func()) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.open.Err() != nil {
		return false
	}
	f()
	return true
}

// limit returns a context that has a deadline and is canceled by a shutdown.
func (c *Client) limit(ctx context.Context) (context.Context, func()) {
	deadline, ok := ctx.Deadline()
	if !ok {
		deadline = time.Now().Add(defaultTimeout)
	}
	ctx, interrupt := context.WithCancelCause(ctx)
	ctx, cancel := context.WithDeadline(ctx, deadline)
	stop := context.AfterFunc(c.open, func() { interrupt(errClientClosed) })
	return ctx, func() { stop(); cancel(); interrupt(nil) }
}

// hasEnded reports whether ctx is done. A dial can time out just before its context does.
func hasEnded(ctx context.Context) bool {
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) <= 0 {
		<-ctx.Done()
	}
	return ctx.Err() != nil
}

// withContext adds the context's error, if any, to a failure.
func withContext(ctx context.Context, f *failure) error {
	switch {
	case context.Cause(ctx) == errClientClosed:
		return errClientClosed
	case hasEnded(ctx) && !errors.Is(f, ctx.Err()):
		return fmt.Errorf("%w (%w)", f, ctx.Err())
	}
	return f
}
