package pico

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"syscall"
	"time"
	"unicode"

	"pico.invalid/pico/internal/reason"
	"pico.invalid/pico/internal/rpc"
	"pico.invalid/pico/internal/websocket"
)

// Use [errors.Is] to test for these causes. An error can also match the error of a context or of
// Config.TokenFunc. Operations on a closed client, listener or connection match [net.ErrClosed].
var (
	// ErrConfig means that a setting or an endpoint name is invalid, or that a node has rejected
	// the request for another permanent reason.
	ErrConfig = errors.New("pico: invalid configuration")
	// ErrToken means that Config.TokenFunc failed or did not return in time.
	ErrToken = errors.New("pico: cannot obtain a token")
	// ErrUnauthorized means that a node found the token missing, invalid, expired or revoked.
	ErrUnauthorized = errors.New("pico: unauthorized")
	// ErrForbidden means that a node denied access to the endpoint.
	ErrForbidden = errors.New("pico: forbidden")
	// ErrUnreachable means that no node responded, although a proxy or gateway may have.
	ErrUnreachable = errors.New("pico: server unreachable")
	// ErrTLS means that the TLS handshake failed. For a private CA, set Config.TLS.
	ErrTLS = errors.New("pico: TLS failed")
	// ErrUnavailable means that a node is overloaded or draining, a quota is exceeded, or the
	// endpoint to dial is offline.
	ErrUnavailable = errors.New("pico: unavailable")
	// ErrReset means that the peer aborted a connection, or that its tunnel was lost.
	// It also matches [syscall.ECONNRESET].
	ErrReset error = resetError{}
)

type resetError struct{}

func (resetError) Error() string { return "pico: connection reset" }
func (resetError) Unwrap() error { return syscall.ECONNRESET }

// failure is an error that matches one of the exported errors.
type failure struct {
	kind, cause error
	nodeStatus  int  // HTTP status, if a node rejected the handshake
	denied      bool // whether a node or a gateway may accept another token
	retryAfter  time.Duration
}

func fail(kind error, format string, args ...any) *failure {
	return &failure{kind: kind, cause: fmt.Errorf(format, args...)}
}

func (f *failure) Error() string { return f.kind.Error() + ": " + printable(f.cause.Error()) }

func (f *failure) Unwrap() []error { return []error{f.kind, f.cause} }

// permanent reports whether a node has rejected the handshake in a way that a retry cannot fix.
func (f *failure) permanent() bool {
	return f.nodeStatus == 400 || f.nodeStatus == 401 || f.nodeStatus == 403
}

// appliesToAllNodes reports whether another node would respond alike, as for an offline endpoint.
func (f *failure) appliesToAllNodes() bool {
	return f.permanent() || f.nodeStatus == http.StatusBadGateway
}

// printable replaces control characters and invalid UTF-8.
func printable(s string) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return unicode.ReplacementChar
		}
		return r
	}, s)
}

// rejection classifies an HTTP error, as specified under "Permanent errors" in spec/errors.md.
func rejection(response *websocket.StatusError, token string) *failure {
	f := fail(ErrUnreachable,
		"HTTP status %d from a server that is not a Pico node; check the URL and any proxy or gateway", response.Status)
	if text, ok := nodeError(response.Body); ok {
		if token != "" {
			text = strings.ReplaceAll(text, token, "[token]")
		}
		f = fail(ErrUnavailable, "the node responded with status %d, %.300s", response.Status, printable(text))
		f.nodeStatus = response.Status
		switch response.Status {
		case http.StatusUnauthorized:
			f.kind = ErrUnauthorized
			if token == "" {
				f.cause = fmt.Errorf("%w; set Token, TokenFile or TokenFunc", f.cause)
			} else if at := expiry(token); !at.IsZero() && at.Before(time.Now()) {
				f.cause = fmt.Errorf("%w; the token expired at %s", f.cause, at.UTC().Format(time.RFC3339))
			}
		case http.StatusForbidden:
			f.kind = ErrForbidden
		case http.StatusBadRequest, http.StatusNotFound, http.StatusNotImplemented:
			f.kind, f.cause = ErrConfig, fmt.Errorf("%w; check the endpoint, and the URL's scheme, port and path (Server is for Listen, and TCPServer for Dial)", f.cause)
		case http.StatusUpgradeRequired:
			f.kind, f.cause = ErrConfig, fmt.Errorf("%w; any reverse proxy must forward the Upgrade and Connection headers", f.cause)
		}
	} else if response.Status/100 == 3 {
		f = fail(ErrUnreachable, "redirected with HTTP status %d; check whether the URL must start with https://", response.Status)
	}
	f.denied = response.Status == http.StatusUnauthorized || response.Status == http.StatusForbidden
	if seconds, err := strconv.ParseUint(response.Header.Get("Retry-After"), 10, 16); err == nil {
		f.retryAfter = time.Duration(seconds) * time.Second
	}
	return f
}

// nodeError returns the code and message in a response body, if the body is from a node.
func nodeError(body []byte) (string, bool) {
	var object map[string]any
	if json.Unmarshal(body, &object) != nil {
		return "", false
	}
	has := func(key string) bool { _, ok := object[key]; return ok }
	code, _ := object["code"].(string)
	message, _ := object["error"].(string)
	_, known := reason.FromName(code)
	return code + ": " + message, (known || rpc.IsVisible(code) && has("request_id")) && !has("message") && !has("msg")
}
