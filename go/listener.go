package pico

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"pico.invalid/pico/internal/http1"
	"pico.invalid/pico/internal/reason"
	"pico.invalid/pico/internal/tunnel"
)

// backlog is the number of calls that can wait for Accept. It equals Linux's default somaxconn.
const backlog = 4096

// refusalDelay limits how long a dropped request waits for its listener to close.
const refusalDelay = 3 * time.Second

// Listener is a [net.Listener] for an endpoint. It reconnects after every failure, even a revoked
// token, and Accept waits in the meantime.
type Listener struct {
	endpoint string
	tcp      bool
	pool     *pool

	closeOnce sync.Once
	closing   atomic.Bool // whether Close has been called

	// accepting is read-locked while Accept may hold a call that has left the queue.
	accepting sync.RWMutex

	mu       sync.Mutex // orders additions to the queue with closing
	queue    chan *tunnel.Stream
	unserved sync.Map // set of *tunnel.Stream
	closed   chan struct{}
}

// Accept waits for the next connection, which implements [Conn].
func (l *Listener) Accept() (net.Conn, error) { return l.AcceptContext(context.Background()) }

// AcceptContext is like Accept, but also returns when ctx is done.
func (l *Listener) AcceptContext(ctx context.Context) (Conn, error) {
	l.accepting.RLock()
	defer l.accepting.RUnlock()
	for {
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-l.closed:
			return nil, l.closedError("accept")
		case s := <-l.queue:
			if l.closing.Load() {
				l.refuse(s)
				continue
			}
			c, err := l.establish(s)
			if err == nil {
				return c, nil
			}
			s.Reset(reason.FromError(err), false)
		}
	}
}

func (l *Listener) establish(s *tunnel.Stream) (c *conn, err error) {
	c = &conn{stream: s, local: endpointAddr(l.endpoint + ":0"), remote: clientAddr(s.Request.Fields)}
	c.afterClose = func() {
		// The program may exit as soon as the listener and its last connection are closed.
		if isClosed(l.closed) {
			s.Flush()
		}
	}
	if l.tcp {
		return c, s.AcceptTCP()
	}
	c.stream, err = http1.NewConn(s, l.endpoint, l.refuse)
	return c, err
}

// offer queues a call for Accept, or returns the reason to refuse it.
func (l *Listener) offer(s *tunnel.Stream) error {
	if (s.Request.Method == "CONNECT") != l.tcp {
		return reason.NotImplemented
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if isClosed(l.closed) {
		return tunnel.Unserved
	}
	select {
	case l.queue <- s:
		return nil
	default:
		return reason.Overloaded
	}
}

// refuse lets the nodes retry a call that has left the queue. The refusal waits for the listener to
// close, because a retry could otherwise reach this listener again.
func (l *Listener) refuse(s *tunnel.Stream) {
	reset := func() {
		s.Reset(tunnel.Unserved, false)
		l.unserved.Delete(s)
	}
	if l.unserved.Store(s, nil); isClosed(l.closed) {
		reset()
	} else {
		time.AfterFunc(refusalDelay, reset)
	}
}

// Close unregisters the endpoint. Accepted connections stay open, and the nodes send all others to
// another replica.
//
// Close waits until the nodes have received the output of closed connections, and closing an
// accepted connection afterward does the same, so that the program can exit. A silent node delays
// Close by about 2 seconds.
func (l *Listener) Close() error {
	err := l.closedError("close")
	l.closeOnce.Do(func() {
		l.closing.Store(true)
		tunnels := l.pool.drain()
		// A node retries a refused call only once, so all nodes must have received the DRAIN first.
		inParallel(tunnels, (*member).ConfirmDrain)
		l.stopAccepting()
		inParallel(tunnels, (*member).Flush)
		err = nil
	})
	return err
}

func (l *Listener) closedError(op string) error {
	return &net.OpError{Op: op, Net: "pico", Addr: l.Addr(), Err: net.ErrClosed}
}

func inParallel[T any](items []T, f func(T)) {
	var calls sync.WaitGroup
	for _, item := range items {
		calls.Add(1)
		go func(item T) {
			defer calls.Done()
			f(item)
		}(item)
	}
	calls.Wait()
}

func (l *Listener) stopAccepting() {
	l.mu.Lock()
	if !isClosed(l.closed) {
		close(l.closed)
	}
	l.mu.Unlock()
	// A refusal after Close has flushed the tunnels would be lost when the program exits.
	l.accepting.Lock()
	defer l.accepting.Unlock()
	l.unserved.Range(func(s, _ any) bool {
		l.refuse(s.(*tunnel.Stream))
		return true
	})
	for {
		select {
		case s := <-l.queue:
			s.Reset(tunnel.Unserved, false)
		default:
			return
		}
	}
}

// Addr returns the endpoint's name, with the network "pico".
func (l *Listener) Addr() net.Addr { return endpointAddr(l.endpoint) }

// URLs returns the endpoint's public URLs, as last reported by a node. The list is empty if the
// nodes have neither proxy.public-url nor a custom domain for the endpoint.
func (l *Listener) URLs() []string { return l.pool.publicURLs() }

// Err returns nil while the endpoint is online, and otherwise the latest cause of the outage.
func (l *Listener) Err() error { return l.pool.outage() }

// Changed returns a channel that is closed when the result of Err or URLs next changes. Call it
// before those methods, so that no change is missed. The last change is to [net.ErrClosed].
func (l *Listener) Changed() <-chan struct{} { return l.pool.nextChange() }

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
