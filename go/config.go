package pico

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"strings"

	"pico.invalid/pico/internal/rpc"
)

// Version is the version of this library.
const Version = "0.2.0"

// Config configures a [Client]. Only Server is required.
type Config struct {
	// Server is the URL of the port that accepts agents, such as "https://pico.example.com".
	Server string
	// TCPServer is the URL of the proxy port, which Dial uses. The default is Server.
	TCPServer string

	// Token is a token that never changes. Set at most one of Token, TokenFile and TokenFunc.
	// All three also accept an invite, and use only its token, not its URLs or CAs. The token of
	// an https invite requires https URLs, unless the server is on this machine.
	Token string
	// TokenFile is the path of a file that contains the token. The client reads it every second.
	TokenFile string
	// TokenFunc supplies tokens. The client calls it for the first connection, halfway through a
	// JWT's remaining lifetime, and when a node rejects the token. Calls do not delay requests.
	// The function should return when its context expires, after 30 seconds. Only a call that does
	// not return by then can overlap with the next.
	TokenFunc func(context.Context) (string, error)

	// TLS configures connections to an https server, for example with a private CA or a client
	// certificate. Its RootCAs also apply to an https proxy.
	TLS *tls.Config
	// Proxy selects an http or https proxy, as in http.Transport. NewClient calls it for each
	// server URL. By default, https servers use HTTPS_PROXY and NO_PROXY.
	// http.ProxyURL(nil) disables proxying.
	Proxy func(*http.Request) (*url.URL, error)
	// DialContext opens TCP connections to the server or the proxy, as in http.Transport. It receives
	// the unresolved host and port, and the client adds TLS. The default tries each address of the host.
	DialContext func(ctx context.Context, network, address string) (net.Conn, error)

	// MaxStreams limits the concurrent requests or connections on each tunnel, up to 1,048,576. The
	// default is 16,384. For more HTTP requests than that, also raise the nodes' upstream.limit.streams.
	MaxStreams int

	// Standby makes the client's listeners serve only while their endpoint has no other usable agent.
	Standby bool
	// Sticky makes the nodes send all requests and connections from one client address to the same
	// agent of each endpoint on which this client listens.
	Sticky bool

	// Product and ProductVersion identify the program in "pico status agents". Each consists of
	// 1 to 64 visible ASCII characters other than "/". Set both or neither.
	Product, ProductVersion string

	// Logger receives outages, reconnections and failed token renewals. The default is no logging.
	Logger *slog.Logger
}

// software returns the product tokens for HELLO and User-Agent.
func (c Config) software() (string, error) {
	const library = "pico-go/" + Version
	product := c.Product + "/" + c.ProductVersion
	if product == "/" {
		return library, nil
	}
	for _, part := range []string{c.Product, c.ProductVersion} {
		if !rpc.IsVisible(part) || len(part) > 64 || strings.Contains(part, "/") {
			return "", fail(ErrConfig, "Product and ProductVersion must each have 1 to 64 visible ASCII characters other than /")
		}
	}
	return product + " " + library, nil
}

// parseServer does not quote an invalid URL, because it could contain credentials.
func parseServer(setting, text string) (*url.URL, error) {
	u, err := url.Parse(text)
	if err == nil && u.Hostname() != "" && u.User == nil && u.RawQuery == "" && u.Fragment == "" {
		if u.Scheme = strings.Replace(u.Scheme, "ws", "http", 1); isHTTP(u) {
			return u, nil
		}
	}
	return nil, fail(ErrConfig, "%s must be an http:// or https:// URL without credentials, a query or a fragment", setting)
}

func isHTTP(u *url.URL) bool { return u.Scheme == "http" || u.Scheme == "https" }

var endpointPattern = regexp.MustCompile(`^[\w.-][\w.~-]*$`)

func checkEndpoint(endpoint string, tcp bool) error {
	if token, err := unwrapInvite(endpoint, false); err == nil && token != endpoint {
		return fail(ErrConfig, "the endpoint name is an invite; pass the invite as Token")
	}
	limit := 128
	if tcp {
		limit = 123
	}
	if len(endpoint) > limit || !endpointPattern.MatchString(endpoint) || endpoint == "." || endpoint == ".." {
		return fail(ErrConfig,
			"an endpoint name must have 1 to %d letters, digits or characters from -._~, and must not start with ~", limit)
	}
	return nil
}
