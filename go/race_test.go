package pico

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
)

// frozenAtFirst returns a dial function whose first connections never respond. Later ones reach n.
func frozenAtFirst(count int32, n *node, addresses chan<- string) func(context.Context, string, string) (net.Conn, error) {
	var calls atomic.Int32
	return func(_ context.Context, network, address string) (net.Conn, error) {
		if addresses <- address; calls.Add(1) <= count {
			frozen, _ := net.Pipe()
			return frozen, nil
		}
		return net.Dial(network, n.proxy)
	}
}

func TestListenAndDialPassFrozenNodes(t *testing.T) {
	t.Parallel()
	n, addresses := startNode(t, openTCP(t)), make(chan string, 100)
	agent := newClient(t, Config{Server: "http://pico.test", DialContext: frozenAtFirst(1, n, addresses)})
	l, err := agent.ListenTCP(context.Background(), "db")
	check(t, err)
	equal(t, receive(t, addresses), "pico.test:80")
	serve(l, echo)

	addresses = make(chan string, 100)
	c := newClient(t, Config{Server: "http://pico.test", DialContext: frozenAtFirst(2, n, addresses)})
	c.proxyPort.lookup = func(context.Context, string) ([]string, error) { return []string{"a", "b", "c"}, nil }
	for i := 0; i < 2; i++ {
		_, err = c.Dial(context.Background(), "db")
		check(t, err)
	}
	_, _, healthy := <-addresses, <-addresses, <-addresses
	equal(t, receive(t, addresses), healthy)
}

func TestContextEndsTheWaitForABlockedDialer(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(testContext(t))
	release := make(chan net.Conn)
	defer close(release)
	_, err := newClient(t, Config{Server: "http://pico.test", DialContext: func(context.Context, string, string) (net.Conn, error) {
		cancel()
		return <-release, nil
	}}).Dial(ctx, "db")
	matches(t, err, context.Canceled)
}

func TestDialOverTLSPassesAFrozenNodeAndReachesTheServiceOnce(t *testing.T) {
	t.Parallel()
	file, config := newCertificate(t)
	n, addresses := startNode(t, openTCP(t), "--proxy.tls.cert="+file), make(chan string, 100)
	l, err := newClient(t, Config{Server: "https://" + n.proxy, TLS: config}).ListenTCP(testContext(t), "db")
	check(t, err)
	c := newClient(t, Config{Server: "https://pico.test", TLS: config, DialContext: frozenAtFirst(1, n, addresses)})
	ctx, result := testContext(t), make(chan error, 1)
	go func() {
		_, err := c.Dial(ctx, "db")
		result <- err
	}()
	eventually(t, "all attempts", func() bool { return len(addresses) == 1+maxRepeats && len(l.queue) > 0 })
	equal(t, len(l.queue), 1)
	_, err = l.Accept()
	check(t, err)
	check(t, receive(t, result))
}
