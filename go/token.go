package pico

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"strings"
	"sync"
	"time"

	"pico.invalid/pico/internal/rpc"
)

const (
	maxTokenBytes = 16 << 10
	tokenTimeout  = 30 * time.Second
	// maxFetches limits the calls of a TokenFunc that ignores its context.
	maxFetches = 16
	// fetchPause keeps a program that retries in a loop from flooding the issuer.
	fetchPause = 250 * time.Millisecond
	// maxFileBytes leaves room for a message around the largest invite, which has 26 KiB.
	maxFileBytes    = 64 << 10
	signingKeyBytes = 32
)

// tokenSource holds the current token and renews it in the background.
type tokenSource struct {
	ctx     context.Context
	log     *slog.Logger
	fetch   func(context.Context) (string, error) // nil if the token never changes
	poll    bool                                  // whether to fetch every second
	plain   bool                                  // whether tokens cross a network without TLS
	timeout time.Duration
	slots   chan struct{} // one value per call of fetch that has not returned

	mu        sync.Mutex
	token     string
	changed   chan struct{} // closed and replaced when the token changes
	fetching  chan struct{} // closed when the running fetch ends; nil if there is none
	err       error         // result of the last fetch
	fetches   int           // results so far
	fetchedAt time.Time
	renewAt   time.Time // zero if no renewal is planned
	retries   int       // renewals after failures since a node last accepted a token
}

func newTokenSource(ctx context.Context, config Config, plain bool) (*tokenSource, error) {
	s := &tokenSource{ctx: ctx, log: config.Logger, fetch: config.TokenFunc, plain: plain, changed: make(chan struct{})}
	s.timeout, s.slots = tokenTimeout, make(chan struct{}, maxFetches)
	var err error
	switch fixed, file := config.Token != "", config.TokenFile != ""; {
	case fixed && file, (fixed || file) && s.fetch != nil:
		err = errors.New("set only one of Token, TokenFile and TokenFunc")
	case fixed:
		s.token, err = s.check(config.Token, nil)
	case file:
		s.fetch = func(context.Context) (string, error) { return readTokenFile(config.TokenFile) }
		s.poll = true
		s.token, err = s.check(s.fetch(ctx))
	}
	if err != nil {
		return nil, fail(ErrConfig, "%w", err)
	}
	if s.fetch != nil {
		go s.renewLoop()
	}
	return s, nil
}

// current returns the token, and a channel that is closed when the token changes.
func (s *tokenSource) current() (string, <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.token, s.changed
}

// get returns the token. It blocks only until the first token has been fetched.
func (s *tokenSource) get(ctx context.Context) (string, *failure) {
	_, f := s.replace(ctx, "")
	token, _ := s.current()
	return token, f
}

// replace fetches a token, unless old has already been replaced. It reports whether the token differs.
func (s *tokenSource) replace(ctx context.Context, old string) (bool, *failure) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.token != old || s.fetch == nil {
		return s.token != old, nil
	}
	before := s.fetches
	if old != "" && !s.poll {
		pause, cancel := context.WithDeadline(ctx, s.fetchedAt.Add(fetchPause))
		s.wait(pause, s.changed)
		cancel()
	}
	if s.fetches == before {
		s.wait(ctx, s.startFetch())
	}
	switch {
	case s.token != old || s.poll:
		return s.token != old, nil
	case s.fetches == before:
		return false, fail(ErrToken, "TokenFunc has not returned")
	case s.err != nil:
		return false, fail(ErrToken, "TokenFunc failed: %w", s.err)
	}
	return false, nil
}

// wait releases the lock until done is closed or ctx is done.
func (s *tokenSource) wait(ctx context.Context, done <-chan struct{}) {
	s.mu.Unlock()
	defer s.mu.Lock()
	select {
	case <-done:
	case <-ctx.Done():
	}
}

// accepted records that a node has accepted a token.
func (s *tokenSource) accepted() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.retries = 0
}

// rejected schedules a renewal, unless the rejected token has already been replaced.
func (s *tokenSource) rejected(token string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if token == s.token {
		s.scheduleRetry()
	}
}

func (s *tokenSource) scheduleRetry() {
	if at := time.Now().Add(offlineBackoff.delay(s.retries, 0)); s.renewAt.IsZero() || at.Before(s.renewAt) {
		s.renewAt = at
		s.retries++
	}
}

// renewLoop polls the wall clock, because timers stop while the machine sleeps.
func (s *tokenSource) renewLoop() {
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for {
		select {
		case <-s.ctx.Done():
			return
		case <-ticker.C:
		}
		s.mu.Lock()
		if s.poll || !s.renewAt.IsZero() && time.Now().After(s.renewAt) {
			s.startFetch()
		}
		s.mu.Unlock()
	}
}

// startFetch starts a fetch unless one is running. It requires the lock.
func (s *tokenSource) startFetch() chan struct{} {
	if s.fetching == nil {
		s.fetching = make(chan struct{})
		go s.runFetch(s.token, s.token != "" && s.err == nil)
	}
	return s.fetching
}

func (s *tokenSource) runFetch(old string, logFailure bool) {
	finish := func(token string, err error) {
		if err != nil && logFailure && s.ctx.Err() == nil {
			s.log.Warn("token renewal failed", "error", fail(ErrToken, "%w", err))
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		close(s.fetching)
		s.fetching = nil
		s.store(token, err)
	}
	select {
	case s.slots <- struct{}{}:
		defer func() { <-s.slots }()
	default:
		finish("", errors.New("earlier calls have not returned, although their contexts have expired"))
		return
	}
	ctx, cancel := context.WithTimeout(s.ctx, s.timeout)
	defer cancel()
	inTime := context.AfterFunc(ctx, func() { finish("", ctx.Err()) })
	token, err := s.check(s.fetch(ctx))
	if inTime() {
		finish(token, err)
		return
	}
	// A late token is still useful, unless another call has overtaken it.
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil && s.token == old {
		s.store(token, nil)
	}
}

// store records the result of a fetch. It requires the lock.
func (s *tokenSource) store(token string, err error) {
	s.fetches++
	s.err, s.fetchedAt, s.renewAt = err, time.Now(), renewalTime(token, time.Now())
	if err != nil && s.token != "" {
		s.scheduleRetry()
	} else if err == nil && token != s.token {
		close(s.changed)
		s.token, s.changed = token, make(chan struct{})
	}
}

// expiry returns when a JWT expires, or zero for any other token.
func expiry(token string) time.Time {
	parts := strings.Split(token, ".")
	if len(parts) != 3 {
		return time.Time{}
	}
	var claims struct{ Exp float64 }
	payload, err := base64.RawURLEncoding.DecodeString(parts[1])
	if err != nil || json.Unmarshal(payload, &claims) != nil || claims.Exp <= 0 {
		return time.Time{}
	}
	return time.Unix(int64(min(claims.Exp, 1e11)), 0)
}

// renewalTime returns the middle of a JWT's remaining lifetime, or zero for any other token.
func renewalTime(token string, now time.Time) time.Time {
	expires := expiry(token)
	if expires.IsZero() {
		return expires
	}
	remaining := expires.Sub(now)
	if remaining <= 0 {
		// The local clock may be wrong, so avoid calling the issuer every second.
		remaining = 30 * time.Second
	}
	return now.Round(0).Add(remaining / 2)
}

// check trims and validates the result of a fetch, and replaces an invite with its token.
func (s *tokenSource) check(token string, err error) (string, error) {
	if err == nil {
		token, err = unwrapInvite(token, s.plain)
	}
	if err != nil {
		return "", err
	}
	if token = strings.TrimSpace(token); !rpc.IsVisible(token) || len(token) > maxTokenBytes {
		return "", errors.New("the token must consist of 1 to 16384 visible ASCII characters")
	}
	return token, nil
}

func readTokenFile(path string) (string, error) {
	var data []byte
	file, err := os.Open(path)
	if err == nil {
		defer file.Close()
		data, err = io.ReadAll(io.LimitReader(file, maxFileBytes))
	}
	var pathErr *fs.PathError
	if errors.As(err, &pathErr) {
		pathErr.Path = "TokenFile" // the path could be a token in the wrong setting
	}
	text := strings.TrimSpace(strings.TrimPrefix(string(data), "\ufeff"))
	if key, err := base64.StdEncoding.DecodeString(text); err == nil && len(key) == signingKeyBytes {
		return "", errors.New("TokenFile contains a signing key, not a token; create a token from it with pico token create")
	}
	return text, err
}
