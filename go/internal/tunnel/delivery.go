package tunnel

import (
	"time"

	"pico.invalid/pico/internal/reason"
)

const (
	// slowRate is the number of bytes per second that a slow link is assumed to carry. A PING follows
	// each such amount of data, so that PONGs distinguish a slow link from a silent node.
	slowRate = 32 << 10
	// maxExtraSeconds is the heartbeat timeout.
	maxExtraSeconds = 20
)

// delivery tracks which output has reached the node, so that a program can exit without losing any.
// Writing to the socket is not enough, because the kernel may discard data when a process exits.
type delivery struct {
	flushedAt time.Time

	endedAt time.Time // when this side last ended a response or reset a call
	endPing uint64    // the PING that confirms the last complete response or refusal

	// Totals of stream data: sent, sent before the PING lastProbe, and known to have arrived.
	sent, probed, confirmed uint64
	lastProbe               uint64

	writesStarted, writesDone uint64 // on the socket
}

// ConfirmDrain waits briefly until the node has received the DRAIN.
func (t *Tunnel) ConfirmDrain() {
	t.mu.Lock()
	defer t.unlock()
	deadline := t.silenceDeadline(time.Now())
	t.await(t.probe(), func(time.Time) time.Time { return deadline })
}

// Flush waits until the node has received the output of all finished calls, or is silent.
func (t *Tunnel) Flush() {
	t.mu.Lock()
	defer t.unlock()
	t.delivery.flushedAt = time.Now()
	t.probe()
	t.await(t.delivery.endPing, t.silenceDeadline)
}

// Flush waits until the node has received the complete response or the refusal of a closed call.
// It does not wait for a call that was aborted.
func (s *Stream) Flush() {
	t := s.tunnel
	t.mu.Lock()
	defer t.unlock()
	if !s.refused && s.writeEndedAt.IsZero() {
		return
	}
	_, inTransit := t.machine.Unanswered(s.dataPing)
	switch ping := t.probe(); {
	case !s.raw && s.writeEndedAt.After(t.delivery.flushedAt):
		// An HTTP server closes this call on the call's own goroutine, which delays nothing else.
		t.await(ping, t.patientDeadline)
	case inTransit || s.refused || !t.hasOpenStream():
		t.await(ping, t.silenceDeadline)
	default:
		// Servers close idle connections one by one, so each must not cost a round trip.
		write := t.delivery.writesStarted + 1
		t.await(ping, func(since time.Time) time.Time {
			if t.delivery.writesDone >= write {
				return since
			}
			return t.silenceDeadline(since)
		})
	}
}

// DeferDelivery declares that AwaitDelivery follows Close. Tunnel.Flush then need not wait for a
// response that is queued behind much data.
func (s *Stream) DeferDelivery() {
	s.tunnel.mu.Lock()
	defer s.tunnel.mu.Unlock()
	s.defersDelivery = true
}

// AwaitDelivery waits until the node has received a response that Tunnel.Flush does not cover.
func (s *Stream) AwaitDelivery() {
	t := s.tunnel
	t.mu.Lock()
	defer t.unlock()
	if s.deferredPing != 0 {
		t.probe()
		t.await(s.deferredPing, t.patientDeadline)
	}
}

func (s *Stream) recordEnd() {
	s.writeEndedAt = time.Now()
	if d := &s.tunnel.delivery; s.defersDelivery && !s.raw && d.sent-d.confirmed >= slowRate {
		d.endedAt, s.deferredPing = s.writeEndedAt, s.tunnel.machine.NextPing()
	} else {
		s.tunnel.recordEnd()
	}
}

// handOver leaves the output of a closed TCP connection to the nodes, instead of waiting for the
// client to close. Nodes deliver the data and the END that precede a service's reset (spec/tcp.md).
// A client that is still sending would make a node discard the output.
func (s *Stream) handOver() {
	if s.closed && s.sent > socketBuffer && s.Request.Method == "CONNECT" && s.tunnel.streams[s.id] != nil &&
		s.input.Len() == 0 {
		s.release(reason.ConnectionLost, true)
		s.tunnel.recordEnd()
	}
}

// handOverIdle keeps clients that never close from delaying a drain.
func (t *Tunnel) handOverIdle() {
	for _, s := range t.streams {
		if time.Since(s.writeEndedAt) >= lingerTimeout {
			s.handOver()
		}
	}
}

func (t *Tunnel) hasOpenStream() bool {
	for _, s := range t.streams {
		if !s.closed {
			return true
		}
	}
	return false
}

// await reports whether a PING is answered before the deadline for the node's current silence.
func (t *Tunnel) await(ping uint64, deadline func(silentSince time.Time) time.Time) bool {
	for t.dispatch(); t.status.Err == nil; {
		since, unanswered := t.machine.Unanswered(ping)
		until := deadline(since)
		if !unanswered || expired(until) {
			return !unanswered
		}
		t.changed.wait(&t.mu, until, nil)
	}
	return false
}

// silenceDeadline is for waits that block a shutdown. All waits share it, so they do not add up.
func (t *Tunnel) silenceDeadline(since time.Time) time.Time {
	return since.Add(lingerTimeout + t.machine.PongDelay())
}

// patientDeadline is for waits that a shutdown can abandon. It allows for the data in transit.
func (t *Tunnel) patientDeadline(since time.Time) time.Time {
	d := &t.delivery
	// An earlier silence must not cut off the end of a call that has only just been queued.
	if d.endedAt.After(since) {
		since = d.endedAt
	}
	return t.silenceDeadline(since).Add(time.Duration(min((d.sent-d.confirmed)/slowRate, maxExtraSeconds)) * time.Second)
}

// probe sends a PING whose PONG confirms the data that was sent before it.
func (t *Tunnel) probe() uint64 {
	d := &t.delivery
	d.lastProbe, d.probed = t.machine.Ping(time.Now()), d.sent
	return d.lastProbe
}

// untilProbe returns how much data may precede the next PING, which also limits a frame's size.
func (t *Tunnel) untilProbe() int { return slowRate - int(t.delivery.sent-t.delivery.probed) }

func (t *Tunnel) recordData(size int) {
	if t.delivery.sent += uint64(size); t.untilProbe() <= 0 {
		t.probe()
	}
}

func (t *Tunnel) recordEnd() {
	t.delivery.endedAt, t.delivery.endPing = time.Now(), t.machine.NextPing()
}

func (t *Tunnel) recordWrite() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.delivery.writesDone++; t.status.Draining {
		t.changed.broadcast()
	}
}
