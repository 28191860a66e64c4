package pico

import (
	"context"
	"crypto/sha256"
	"encoding/base32"
	"encoding/json"
	"net"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"
)

// encodeInvite takes fields that each consist of a tag and a value.
func encodeInvite(fields ...string) string {
	var data []byte
	for _, f := range fields {
		data = append(append(data, f[0], byte((len(f)-1)>>8), byte(len(f)-1)), f[1:]...)
	}
	sum := sha256.Sum256(data)
	return "pico1" + strings.ToLower(strings.TrimRight(base32.StdEncoding.EncodeToString(append(data, sum[:4]...)), "="))
}

const inviteURL = "\x01https://pico.test"

func TestInviteVectors(t *testing.T) {
	vectors, err := os.ReadFile("../spec/vectors/invites.txt")
	check(t, err)
	data, err := os.ReadFile("../spec/vectors/profiles/alice@example.com.json")
	check(t, err)
	var profile struct{ Token string }
	check(t, json.Unmarshal(data, &profile))
	invites := regexp.MustCompile(`pico1\w+`).FindAllString(string(vectors), -1)
	full, expired := invites[0], invites[1]
	for _, text := range []string{
		full, strings.ToUpper(full), full + "\n" + full, profile.Token,
		"On pico1, run “pico login " + full[:20] + "\r\n> " + full[20:] + "” before 10:00.",
	} {
		token, err := new(tokenSource).check(text, nil)
		check(t, err)
		equal(t, token, profile.Token)
	}
	token, err := new(tokenSource).check(expired, nil)
	check(t, err)
	equal(t, strings.Count(token, "."), 2)
}

func TestTokenOfHTTPSInviteNeverTravelsInPlainText(t *testing.T) {
	invite := encodeInvite(inviteURL, "\x02secret")
	proxy := http.ProxyURL(&url.URL{Scheme: "http", Host: "proxy.test:3128"})
	for _, config := range []Config{
		{Server: "http://pico.test", Token: invite},
		{Server: "ws://10.0.0.1:8002", Token: invite},
		{Server: "https://pico.test", TCPServer: "http://pico.test", Token: invite},
		{Server: "http://localhost:8002", Proxy: proxy, Token: invite},
	} {
		_, err := NewClient(config)
		matches(t, err, ErrConfig)
	}
	for _, config := range []Config{
		{Server: "https://other.test", Token: invite},
		{Server: "http://localhost:8002", TCPServer: "http://[::1]:8001", Token: invite},
		{Server: "http://10.0.0.1:8002", Token: "secret"},
		{Server: "http://10.0.0.1:8002", Token: encodeInvite("\x01http://pico.test", "\x02secret")},
	} {
		client, err := NewClient(config)
		check(t, err)
		client.Close()
	}
	client, err := NewClient(Config{
		Server:    "http://pico.test",
		TokenFunc: func(context.Context) (string, error) { return invite, nil },
		DialContext: func(context.Context, string, string) (net.Conn, error) {
			t.Error("the client has dialed")
			return nil, net.ErrClosed
		},
	})
	check(t, err)
	defer client.Close()
	_, err = client.Listen(context.Background(), "shop")
	matches(t, err, ErrToken)
}

func TestInvalidInviteIsRejectedWithoutBeingRepeated(t *testing.T) {
	invite := encodeInvite(inviteURL, "\x02secret")
	texts := []string{
		"pico2" + invite[5:], invite[:20] + "a" + invite[20:], invite + " " + encodeInvite(inviteURL, "\x02other"),
		encodeInvite(inviteURL, "\x06secret"), encodeInvite("\x02secret"),
		encodeInvite(inviteURL, "\x02secret\r\nA: b"), encodeInvite("\x01https://secret@pico.test", "\x02a"),
	}
	for size := 37; size < len(invite); size++ {
		texts = append(texts, invite[:size])
	}
	for _, text := range texts {
		_, err := NewClient(Config{Server: "https://pico.test", Token: text})
		matches(t, err, ErrConfig)
		checkSafe(t, err)
		equal(t, strings.Contains(err.Error(), text[5:15]), false)
	}
	matches(t, checkEndpoint(invite, false), ErrConfig)
}

// FuzzInvite also encodes its arguments as fields, because the fuzzer cannot guess a checksum.
func FuzzInvite(f *testing.F) {
	f.Add(encodeInvite(inviteURL, "\x02token"), byte(tagProxyURL), "http://pico.test")
	f.Add("", byte(99), "unknown field")
	f.Fuzz(func(t *testing.T, text string, tag byte, value string) {
		invite := encodeInvite(string([]byte{tag})+value[:min(len(value), 1<<15)], inviteURL, "\x02token", "\x06admin")
		if tag > tagAdminToken {
			_, err := unwrapInvite(invite, false)
			check(t, err)
		}
		if token, err := unwrapInvite(invite+" "+text, false); err == nil {
			equal(t, token, "token")
		}
	})
}

func TestEveryTokenSourceTakesAnInvite(t *testing.T) {
	t.Parallel()
	n, token := startNode(t, requireTokens(t)), signToken("user", time.Hour)
	invite := encodeInvite(inviteURL, "\x63"+randomText(16000), "\x02"+token, "\x06admin")
	for _, config := range []Config{
		{Token: invite},
		{TokenFile: writeFile(t, invite+"\n")},
		{TokenFunc: func(context.Context) (string, error) { return invite, nil }},
	} {
		config.Server = n.url
		c := newClient(t, config)
		listen(t, c)
		sent, _ := c.upstream.tokens.current()
		equal(t, sent, token)
	}
}
