// Package rpc implements the agent's side of spec/rpc.md as a state machine without I/O.
// Agents never open calls, so the machine is only a callee.
package rpc

import (
	"encoding/binary"
	"time"

	"pico.invalid/pico/internal/reason"
)

type call struct {
	sendCredit, receiveCredit   uint64
	window                      uint64
	consumed                    uint64 // bytes for which credit has not been returned
	requestEnded, responseEnded bool
}

// Machine is the state of one tunnel. It is not safe for concurrent use.
// Methods that take a stream ID have no effect if the call has closed.
type Machine struct {
	local, peer Hello
	parser      parser
	heartbeat   heartbeat
	receivedAt  time.Time

	calls      map[uint64]*call
	lastStream uint64
	peerParity uint64 // 0 for a node; most test vectors have a peer with odd stream IDs

	ready, closed                      bool
	draining, drainAcked, peerDraining bool

	output []byte
	events []Event
}

// NewMachine returns a machine whose output starts with HELLO.
func NewMachine(now time.Time, local Hello) *Machine {
	m := &Machine{local: local, calls: map[uint64]*call{}}
	m.heartbeat.deadline = now.Add(heartbeatInterval)
	m.send(frameHello, 0, false, local.encode())
	return m
}

// TakeOutput removes and returns the queued frames. The machine reuses spare as its next buffer.
func (m *Machine) TakeOutput(spare []byte) []byte {
	output := m.output
	m.output = spare[:0]
	return output
}

// TakeEvents removes and returns the queued events.
func (m *Machine) TakeEvents() []Event {
	events := m.events
	m.events = nil
	return events
}

// Queued returns the size of the queued frames in bytes.
func (m *Machine) Queued() int { return len(m.output) }

// Calls returns the number of open calls.
func (m *Machine) Calls() int { return len(m.calls) }

// Receive processes part of a WebSocket message.
func (m *Machine) Receive(now time.Time, input []byte, endOfMessage bool) {
	if m.closed {
		return
	}
	m.receivedAt = now
	if err := m.parser.parse(input, m); err != nil {
		m.Close(reason.FromError(err))
	} else if endOfMessage && m.parser.insideFrame() {
		m.Close(reason.BadFrame)
	} else if m.ready {
		m.heartbeat.recordActivity(now)
	}
}

// checkState applies the state tables and the flow-control limit to a frame header.
func (m *Machine) checkState(h header) error {
	valid := true
	switch c := m.calls[h.stream]; {
	case !m.ready || h.kind == frameHello:
		valid = !m.ready && h.kind == frameHello
	case h.kind == frameDrain:
		valid = !m.peerDraining
	case h.kind == frameDrainAck:
		valid = m.draining && !m.drainAcked
	case !h.belongsToCall():
	case h.stream%2 != m.peerParity:
		valid = false
	case h.kind == frameRequest:
		valid = h.stream > m.lastStream && !m.drainAcked
	case c == nil:
		valid = h.stream <= m.lastStream
	case h.kind == frameReset || h.kind == frameCredit:
	case h.kind == frameResponse || c.requestEnded:
		valid = false
	case h.kind == frameData && h.length > c.receiveCredit:
		return reason.FlowControl
	}
	if !valid {
		return reason.ProtocolError
	}
	return nil
}

func (m *Machine) receiveFrame(h header, d *decoder) (err error) {
	switch h.kind {
	case frameHello:
		if m.peer, err = decodeHello(d); err != nil {
			return err
		}
		m.ready = true
		m.emit(Event{Kind: Ready})
		m.Ping(m.receivedAt)
	case framePing:
		m.send(framePong, 0, false, d.rest)
	case framePong:
		if token := binary.BigEndian.Uint64(d.rest); m.heartbeat.recordPong(m.receivedAt, token) {
			m.emit(Event{Kind: Pong, Count: token})
		}
	case frameDrain:
		m.peerDraining = true
		m.emit(Event{Kind: PeerDraining})
		m.send(frameDrainAck, 0, false, nil)
	case frameDrainAck:
		m.drainAcked = true
	case frameNodes:
		count := d.number()
		if !d.complete() {
			return reason.BadFrame
		}
		m.emit(Event{Kind: Nodes, Count: count})
	case frameURLs:
		var urls []string
		for d.more() {
			url := string(d.text())
			if !IsVisible(url) {
				return reason.BadFrame
			}
			urls = append(urls, url)
		}
		m.emit(Event{Kind: URLs, URLs: urls})
	case frameRequest:
		return m.receiveRequest(h, d)
	default:
		if c := m.calls[h.stream]; c != nil {
			return m.receiveOnCall(h, c, d)
		}
	}
	return nil
}

func (m *Machine) receiveRequest(h header, d *decoder) error {
	request := decodeRequest(d, m.local.Fields, h.flags == flagEnd)
	if !d.complete() {
		return reason.BadFrame
	}
	m.lastStream = h.stream
	m.calls[h.stream] = &call{
		sendCredit: m.peer.Window, receiveCredit: m.local.Window,
		window: m.local.Window, requestEnded: request.End,
	}
	if uint64(len(m.calls)) > m.local.Streams {
		m.Reset(h.stream, reason.StreamLimit, false)
	} else {
		m.emit(Event{Kind: Opened, Stream: h.stream, Request: request})
		m.emit(Event{Kind: Credit, Stream: h.stream, Count: m.peer.Window})
	}
	return nil
}

func (m *Machine) receiveOnCall(h header, c *call, d *decoder) error {
	switch h.kind {
	case frameEnd:
		m.receiveData(h.stream, nil, true)
	case frameTrailers:
		fields := decodeFields(d, m.local.Fields)
		if !d.complete() {
			return reason.BadFrame
		}
		c.requestEnded = true
		m.emit(Event{Kind: Trailers, Stream: h.stream, Fields: fields, End: true})
		m.removeIfEnded(h.stream, c)
	case frameReset:
		started, code := d.octet(), d.number()
		if !d.complete() || started > 1 {
			return reason.BadFrame
		}
		delete(m.calls, h.stream)
		m.emit(Event{Kind: Reset, Stream: h.stream, Reason: reason.FromCode(code), Started: started == 1})
	case frameCredit:
		count := d.number()
		if !d.complete() || count == 0 {
			return reason.BadFrame
		}
		if c.responseEnded {
			return nil
		}
		if c.sendCredit += count; c.sendCredit > maxCredit {
			return reason.FlowControl
		}
		m.emit(Event{Kind: Credit, Stream: h.stream, Count: count})
	}
	return nil
}

func (m *Machine) receiveData(stream uint64, data []byte, end bool) {
	if c := m.calls[stream]; c != nil && (len(data) > 0 || end) {
		c.receiveCredit -= uint64(len(data))
		c.requestEnded = end
		m.emit(Event{Kind: Data, Stream: stream, Data: data, End: end})
		m.removeIfEnded(stream, c)
	}
}

// Respond sends a response head. It sends nothing and returns false if the head is invalid or
// exceeds the peer's limits.
func (m *Machine) Respond(stream uint64, r Response, end bool) bool {
	block, ok := appendFields(appendText(appendNumber(nil, uint64(r.Status)), r.Phrase), r.Fields, m.peer)
	if ok = ok && r.Status >= 100 && r.Status <= 999 && isPhrase(r.Phrase); ok {
		m.sendOnCall(frameResponse, stream, end, block)
	}
	return ok
}

// SendCredit returns the number of bytes that SendData accepts.
func (m *Machine) SendCredit(stream uint64) uint64 {
	if c := m.calls[stream]; c != nil && !c.responseEnded {
		return c.sendCredit
	}
	return 0
}

// SendData sends as much data as the credit allows, and returns that amount.
// The response ends only if all of the data was sent.
func (m *Machine) SendData(stream uint64, data []byte, end bool) int {
	n := int(min(uint64(len(data)), m.SendCredit(stream)))
	if n > 0 {
		m.calls[stream].sendCredit -= uint64(n)
		m.sendOnCall(frameData, stream, end && n == len(data), data[:n])
	} else if end && len(data) == 0 {
		m.sendOnCall(frameEnd, stream, false, nil)
	}
	return n
}

// SendTrailers ends a response with trailers. It fails in the same way as Respond.
func (m *Machine) SendTrailers(stream uint64, fields Fields) bool {
	block, ok := appendFields(nil, fields, m.peer)
	if ok {
		m.sendOnCall(frameTrailers, stream, false, block)
	}
	return ok
}

// Consume records that the application has read n bytes, and enlarges the window by growth bytes.
// Credit is returned in batches of half a window.
func (m *Machine) Consume(stream uint64, n, growth int) {
	c := m.calls[stream]
	if c == nil || c.requestEnded {
		return
	}
	c.window += uint64(growth)
	if c.consumed += uint64(n + growth); c.consumed >= c.window/2 {
		m.send(frameCredit, stream, false, appendNumber(nil, c.consumed))
		c.receiveCredit += c.consumed
		c.consumed = 0
	}
}

// Reset closes a call. The node may retry a call that has not started.
func (m *Machine) Reset(stream uint64, r reason.Reason, started bool) {
	if m.calls[stream] == nil {
		return
	}
	delete(m.calls, stream)
	payload := []byte{0}
	if started {
		payload[0] = 1
	}
	m.send(frameReset, stream, false, appendNumber(payload, uint64(r)))
}

// Drain asks the peer to stop opening calls.
func (m *Machine) Drain() {
	if !m.draining {
		m.draining = true
		m.send(frameDrain, 0, false, nil)
	}
}

// SendToken replaces the tunnel's token.
func (m *Machine) SendToken(token string) { m.send(frameToken, 0, false, []byte(token)) }

// Ping sends a PING and returns its token, which is higher than all earlier tokens.
func (m *Machine) Ping(now time.Time) uint64 {
	token := m.heartbeat.recordPing(now)
	m.send(framePing, 0, false, binary.BigEndian.AppendUint64(nil, token))
	return token
}

// NextPing returns the token of the next PING, whose PONG will confirm all frames so far.
func (m *Machine) NextPing() uint64 { return m.heartbeat.sent + 1 }

// PongDelay returns how long PONGs have recently taken, because of latency or of data before them.
func (m *Machine) PongDelay() time.Duration { return m.heartbeat.delay }

// Unanswered reports whether a PING is unanswered, and when the wait for the next PONG began.
func (m *Machine) Unanswered(token uint64) (since time.Time, unanswered bool) {
	return m.heartbeat.waitingSince, token > m.heartbeat.answered
}

// Tick runs the heartbeat. The owner calls it about once per second.
func (m *Machine) Tick(now time.Time) {
	if pingDue, expired := m.heartbeat.poll(now); expired {
		m.Close(reason.HeartbeatTimeout)
	} else if pingDue && m.ready {
		m.Ping(now)
	}
}

// Close resets all calls, discards the queued frames and ignores further input.
func (m *Machine) Close(r reason.Reason) {
	if m.closed {
		return
	}
	for stream := range m.calls {
		m.emit(Event{Kind: Reset, Stream: stream, Reason: r, Started: true})
	}
	m.closed, m.calls, m.output = true, nil, nil
	m.emit(Event{Kind: Closed, Reason: r})
}

func (m *Machine) emit(e Event) { m.events = append(m.events, e) }

func (m *Machine) removeIfEnded(stream uint64, c *call) {
	if c.requestEnded && c.responseEnded {
		delete(m.calls, stream)
	}
}

func (m *Machine) sendOnCall(kind byte, stream uint64, endFlag bool, payload []byte) {
	if c := m.calls[stream]; c != nil && !c.responseEnded {
		m.send(kind, stream, endFlag, payload)
		c.responseEnded = endFlag || kind == frameEnd || kind == frameTrailers
		m.removeIfEnded(stream, c)
	}
}

func (m *Machine) send(kind byte, stream uint64, endFlag bool, payload []byte) {
	if m.closed {
		return
	}
	var flags byte
	if endFlag {
		flags = flagEnd
	}
	m.output = appendNumber(appendNumber(append(m.output, kind, flags), stream), uint64(len(payload)))
	m.output = append(m.output, payload...)
}
