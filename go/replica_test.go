package pico

import (
	"strings"
	"testing"
)

func TestNodeLearnsTheRoleOfAListener(t *testing.T) {
	n := startNode(t)
	listen(t, newClient(t, Config{Server: "http://" + n.upstream, Standby: true, Sticky: true}))
	eventually(t, "the role is listed", func() bool {
		return strings.Contains(n.status(t, "tunnels"), `"standby":true,"sticky":true`)
	})
}
