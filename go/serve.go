package pico

import (
	"context"
	"net"
	"net/http"
	"sync"

	"pico.invalid/pico/internal/http1"
)

// Serve is like server.Serve(l), but tracks whether each request's handler has run. The nodes can
// then retry the requests that net/http drops at the start of [http.Server.Shutdown], and a handler
// that panics always causes a reset. With server.Serve(l), Shutdown can also outlast its context
// on a slow link.
//
// Serve wraps the server's Handler, ConnContext and ConnState, so do not change them afterward.
// Several Pico listeners can share a server. Use another server for other listeners.
func (l *Listener) Serve(server *http.Server) error {
	track(server)
	return server.Serve(l)
}

// trackMu keeps listeners that share a server from wrapping its fields concurrently.
var trackMu sync.Mutex

type callKey struct{}

func track(server *http.Server) {
	trackMu.Lock()
	defer trackMu.Unlock()
	if h, ok := server.Handler.(trackingHandler); ok && h.server == server {
		return
	}
	handler, connContext, connState := server.Handler, server.ConnContext, server.ConnState
	if handler == nil {
		handler = http.DefaultServeMux
	}
	server.Handler = trackingHandler{server, handler}
	server.ConnContext = func(ctx context.Context, c net.Conn) context.Context {
		if connContext != nil {
			ctx = connContext(ctx, c)
		}
		// A handler that has replaced the wrapper would run unnoticed, and possibly twice.
		_, wrapped := server.Handler.(trackingHandler)
		if call := httpCall(c); call != nil && wrapped {
			call.Track()
			ctx = context.WithValue(ctx, callKey{}, call)
		}
		return ctx
	}
	server.ConnState = func(c net.Conn, state http.ConnState) {
		if call := httpCall(c); call != nil && state == http.StateHijacked {
			call.Finish()
		}
		if connState != nil {
			connState(c, state)
		}
	}
}

// httpCall returns nil unless the connection is from an HTTP listener.
func httpCall(c net.Conn) (call *http1.Conn) {
	if own, ok := c.(*conn); ok {
		call, _ = own.stream.(*http1.Conn)
	}
	return call
}

type trackingHandler struct {
	server *http.Server
	next   http.Handler
}

func (h trackingHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if call, ok := r.Context().Value(callKey{}).(*http1.Conn); !ok {
		h.next.ServeHTTP(w, r)
	} else if call.Start() {
		h.next.ServeHTTP(w, r)
		call.Finish() // not deferred, so that a panic leaves the response incomplete
	}
}
