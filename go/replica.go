package pico

import (
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"os"
)

// replicas names a client's listeners, as under "Replicas with state" in spec/routing.md.
type replicas struct {
	machine [8]byte
	flags   int
}

func newReplicas(config Config, host string) replicas {
	// Machines can share a host name. Systems other than Linux lack this file.
	id, _ := os.ReadFile("/etc/machine-id")
	digest := sha256.Sum256([]byte("pico machine\n" + host + "\n" + string(id)))
	r := replicas{machine: [8]byte(digest[:8])}
	if config.Standby {
		r.flags |= 1
	}
	if config.Sticky {
		r.flags |= 2
	}
	return r
}

// next returns the value of X-Pico-Replica for a new listener.
func (r replicas) next() (string, error) {
	var run [8]byte
	_, err := rand.Read(run[:])
	return fmt.Sprintf("%x.%x.%d", r.machine, run, r.flags), err
}
