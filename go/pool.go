package pico

import (
	"context"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"pico.invalid/pico/internal/reason"
	"pico.invalid/pico/internal/tunnel"
)

const (
	wantedTunnels = 2
	// maxTunnels includes the old tunnels that long-lived calls keep open.
	maxTunnels = 16
	// leaveDelay is leave_delay in spec/limits.md.
	leaveDelay = 5 * time.Second
	// A tunnel that lasts for stableAfter resets the backoff.
	stableAfter = 5 * time.Second
)

// member is a tunnel in a pool.
type member struct {
	*tunnel.Tunnel
	node, token string
}

// pool keeps the tunnels of one endpoint open, as under "Agent lifecycle" in spec/rpc.md.
type pool struct {
	client  *Client
	path    string
	access  http.Header // the handshake headers that state whom the endpoint admits
	replica string
	config  tunnel.Config
	log     *slog.Logger
	changed chan struct{}
	ctx     context.Context // canceled when the pool starts to drain
	cancel  context.CancelFunc
	running sync.WaitGroup // counts open sockets

	mu      sync.Mutex
	members []*member // includes a tunnel that is not online yet
	urls    []string
	err     error
	watch   chan struct{} // closed when urls or err changes; nil without watchers
}

func newPool(c *Client, endpoint, path string, config tunnel.Config) *pool {
	p := &pool{
		client: c, path: path, config: config,
		log: c.log.With("endpoint", endpoint), changed: make(chan struct{}, 1),
	}
	p.config.Changed = p.changed
	p.ctx, p.cancel = context.WithCancel(c.open)
	return p
}

// connectFirst retries until a tunnel is online, the failure is permanent, or ctx is done.
func (p *pool) connectFirst(ctx context.Context) error {
	var last *failure
	for failures := 0; ; failures++ {
		f := p.connect(ctx, dialRequest{renewToken: true})
		if f == nil {
			p.survey()
			return nil
		}
		// An interrupted attempt must not hide the cause of the earlier failures.
		if last == nil || !hasEnded(ctx) {
			last = f
		}
		if f.permanent() || f.kind == ErrToken || hasEnded(ctx) {
			return withContext(ctx, last)
		}
		p.log.Warn("connection failed", "error", f)
		select {
		case <-ctx.Done():
			return withContext(ctx, last)
		case <-time.After(offlineBackoff.delay(failures, f.retryAfter)):
		}
	}
}

// connect adds a tunnel to the pool and waits until that tunnel is online.
func (p *pool) connect(ctx context.Context, request dialRequest) *failure {
	request.path, request.protocol, request.repeatable = p.path, "pico.rpc.v1", true
	request.header = http.Header{"X-Pico-Agent": {p.client.instance}, "X-Pico-Replica": {p.replica}}
	maps.Copy(request.header, p.access)
	result, f := p.client.upstream.dial(ctx, request)
	if f != nil {
		return f
	}
	t := p.add(result)
	if t == nil {
		result.socket.Close()
		return fail(ErrUnavailable, "%w", net.ErrClosed)
	}
	select {
	case <-t.Online():
		return nil
	case <-t.Done():
		return tunnelFailure(t.Status().Err)
	case <-ctx.Done():
	case <-time.After(handshakeTimeout):
	}
	t.Drain() // calls can arrive before the tunnel is online
	return fail(ErrUnreachable, "the server accepted the WebSocket but did not complete the tunnel's handshake")
}

// add starts a tunnel, or returns nil if the pool is draining.
func (p *pool) add(result dialResult) *tunnel.Tunnel {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ctx.Err() != nil {
		return nil
	}
	t := tunnel.Start(p.client.alive, result.socket, p.config)
	p.members = append(p.members, &member{t, result.node, result.token})
	p.running.Add(1)
	go func() { <-t.Done(); p.running.Done() }()
	return t
}

// maintain replaces and adds tunnels, one attempt at a time, until the pool drains.
func (p *pool) maintain() {
	var (
		plan    schedule
		attempt chan *failure // nil unless an attempt is running
		online  bool
	)
	ticker := time.NewTicker(time.Second) // for leaveDelay
	defer ticker.Stop()
	for p.ctx.Err() == nil {
		tokenChanged := p.renewTokens()
		state := p.survey()
		if state.online && !online {
			p.log.Info("endpoint online", "urls", p.publicURLs())
		} else if !state.online && online {
			p.log.Warn("endpoint offline", "error", p.outage())
		}
		online = state.online
		var due <-chan time.Time
		if delay, needed := plan.update(time.Now(), state); needed && attempt == nil {
			due = time.After(delay)
		}
		select {
		case <-due:
			attempt = make(chan *failure, 1)
			go func(result chan<- *failure) { result <- p.connect(p.ctx, dialRequest{avoidNodes: state.active}) }(attempt)
		case f := <-attempt:
			attempt = nil
			plan.recordAttempt(time.Now(), f)
			p.reportAttempt(f, online)
		case <-tokenChanged:
			plan.retryNow()
		case <-p.changed:
		case <-ticker.C:
		case <-p.ctx.Done():
		}
	}
}

func (p *pool) reportAttempt(f *failure, online bool) {
	switch {
	case f == nil:
		p.log.Debug("tunnel opened")
	case f == errSameNode || p.ctx.Err() != nil:
	case online:
		p.log.Info("additional tunnel failed", "error", f)
	default:
		p.mu.Lock()
		p.err = f
		p.notifyWatchers()
		p.mu.Unlock()
		p.log.Warn("connection failed", "error", f)
	}
}

// renewTokens sends the current token where needed. The result is closed at the next change.
func (p *pool) renewTokens() <-chan struct{} {
	token, changed := p.client.upstream.tokens.current()
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, m := range p.members {
		if m.token != token && isClosed(m.Online()) {
			m.token = token
			m.SendToken(token)
		}
	}
	return changed
}

// survey removes closed tunnels, drains replaced tunnels, and summarizes the rest.
func (p *pool) survey() (state poolState) {
	p.mu.Lock()
	defer p.mu.Unlock()
	var leaving []*member
	urls, err := p.urls, p.err
	lost := error(reason.Draining)
	p.members = slices.DeleteFunc(p.members, func(m *member) bool {
		status := m.Status()
		switch {
		case status.Err != nil:
			lost = status.Err
			return true
		case status.OnlineAt.IsZero():
		case status.Draining || !status.LeavingAt.IsZero():
			leaving = append(leaving, m)
			state.online = state.online || !status.Draining
		default:
			state.active = append(state.active, m.node)
			state.nodes = max(state.nodes, status.Nodes)
			state.youngest = time.Since(status.OnlineAt)
			state.oldest = max(state.oldest, state.youngest)
			state.online, p.urls = true, status.URLs
		}
		return false
	})
	for _, m := range leaving {
		if min(state.oldest, time.Since(m.Status().LeavingAt)) >= leaveDelay {
			m.Drain()
		}
	}
	if len(leaving) > maxTunnels-wantedTunnels {
		slices.MinFunc(leaving, func(a, b *member) int { return a.Status().Calls - b.Status().Calls }).Abort()
	}
	if state.online {
		p.err = nil
	} else if p.err == nil {
		p.err = tunnelFailure(lost)
	}
	if err != p.err || !slices.Equal(urls, p.urls) {
		p.notifyWatchers()
	}
	return state
}

// drain stops reconnecting, and drains and returns all tunnels.
func (p *pool) drain() []*member {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.cancel()
	p.notifyWatchers()
	for _, m := range p.members {
		m.Drain()
	}
	return slices.Clone(p.members)
}

func (p *pool) nextChange() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.watch == nil {
		p.watch = make(chan struct{})
	}
	return p.watch
}

// notifyWatchers requires the lock.
func (p *pool) notifyWatchers() {
	if p.watch != nil {
		close(p.watch)
		p.watch = nil
	}
}

func (p *pool) publicURLs() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.urls)
}

func (p *pool) outage() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ctx.Err() != nil {
		return net.ErrClosed
	}
	return p.err
}

func tunnelFailure(err error) *failure {
	kind := ErrUnreachable
	switch err {
	case reason.Unauthenticated:
		kind = ErrUnauthorized
	case reason.Forbidden:
		kind = ErrForbidden
	case reason.Draining, reason.Overloaded:
		kind = ErrUnavailable
	}
	return fail(kind, "the tunnel closed: %w", err)
}
