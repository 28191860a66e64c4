package pico

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net/http"
	"os"
	"runtime"
	"strings"
	"testing"
	"time"
)

// patience limits waits that end early unless a test fails.
const patience = 2 * time.Minute

// TestMain also checks that the tests together leak no goroutine of the library.
func TestMain(m *testing.M) {
	code := m.Run()
	if code == 0 && !poll(func() bool { return libraryGoroutines() == "" }) {
		fmt.Println("leaked goroutines:", libraryGoroutines())
		code = 1
	}
	os.Exit(code)
}

func libraryGoroutines() (stacks string) {
	buffer := make([]byte, 8<<20)
	for _, stack := range strings.Split(string(buffer[:runtime.Stack(buffer, true)]), "\n\n")[1:] {
		if strings.Contains(stack, "pico.invalid/pico") {
			stacks += "\n\n" + stack
		}
	}
	return stacks
}

func poll(condition func() bool) bool {
	ticker := time.NewTicker(20 * time.Millisecond)
	defer ticker.Stop()
	for start := time.Now(); time.Since(start) < patience; <-ticker.C {
		if condition() {
			return true
		}
	}
	return false
}

func eventually(t *testing.T, what string, condition func() bool) {
	t.Helper()
	if !poll(condition) {
		t.Fatal("timed out waiting for", what)
	}
}

func receive[T any](t *testing.T, c <-chan T) (value T) {
	t.Helper()
	select {
	case value = <-c:
	case <-time.After(patience):
		t.Fatal("timed out waiting for a channel")
	}
	return value
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func equal[T comparable](t *testing.T, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("got %#v, want %#v", got, want)
	}
}

func matches(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("got error %v, want %v", err, want)
	}
}

func readAll(t *testing.T, r io.Reader) string {
	t.Helper()
	data, err := io.ReadAll(r)
	check(t, err)
	return string(data)
}

func expect(t *testing.T, r io.Reader, want string) {
	t.Helper()
	equal(t, readAll(t, io.LimitReader(r, int64(len(want)))), want)
}

func testContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	t.Cleanup(cancel)
	return ctx
}

func newClient(t *testing.T, config Config) *Client {
	t.Helper()
	c, err := NewClient(config)
	check(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

func listen(t *testing.T, c *Client) *Listener {
	t.Helper()
	l, err := c.ListenPublic(testContext(t), "shop")
	check(t, err)
	return l
}

func serve(l *Listener, handler http.HandlerFunc) *http.Server {
	server := &http.Server{Handler: handler, ErrorLog: log.New(io.Discard, "", 0)}
	go l.Serve(server)
	return server
}

func echo(w http.ResponseWriter, r *http.Request) { io.Copy(w, r.Body) }

type onWrite func([]byte)

func (f onWrite) Write(p []byte) (int, error) {
	f(p)
	return len(p), nil
}

// listenError returns the error of a Listen that is canceled after two failures.
func listenError(t *testing.T, config Config) error {
	ctx, cancel := context.WithCancel(testContext(t))
	defer cancel()
	failures := 0
	config.Logger = slog.New(slog.NewTextHandler(onWrite(func([]byte) {
		if failures++; failures == 2 {
			cancel()
		}
	}), nil))
	_, err := newClient(t, config).Listen(ctx, "shop")
	t.Log(err)
	return err
}
