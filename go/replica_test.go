package pico

import (
	"encoding/json"
	"testing"
)

func TestNodeLearnsTheRoleOfAListener(t *testing.T) {
	n := startNode(t)
	listen(t, newClient(t, Config{Server: "http://" + n.upstream, Standby: true, Sticky: true}))
	var status struct {
		Tunnels []struct{ Standby, Sticky bool }
	}
	check(t, json.Unmarshal([]byte(n.status(t, "tunnels")), &status))
	equal(t, len(status.Tunnels), 1)
	equal(t, status.Tunnels[0].Standby, true)
	equal(t, status.Tunnels[0].Sticky, true)
}
