// Package reason defines the error codes of spec/errors.md.
package reason

import "errors"

// Reason is the cause of a failure. Its value is the RPC code.
type Reason uint8

// The reasons that the client sends or inspects.
const (
	Closed           Reason = 0
	Internal         Reason = 1
	Canceled         Reason = 2
	ConnectionLost   Reason = 3
	BadRequest       Reason = 4
	BadResponse      Reason = 8
	BadFrame         Reason = 9
	BadText          Reason = 10
	NotImplemented   Reason = 14
	Unauthenticated  Reason = 15
	Forbidden        Reason = 16
	ProtocolError    Reason = 17
	FlowControl      Reason = 18
	UnsupportedData  Reason = 19
	VersionMismatch  Reason = 20
	WriteTimeout     Reason = 25
	HeartbeatTimeout Reason = 26
	MessageTooBig    Reason = 28
	StreamLimit      Reason = 29
	Overloaded       Reason = 30
	UpstreamLost     Reason = 32
	Draining         Reason = 35
)

// table is indexed by RPC code.
var table = [...]struct {
	name      string
	closeCode uint16
}{
	{"closed", 1000}, {"internal", 1011}, {"canceled", 1001},
	{"connection_lost", 1011}, {"bad_request", 1002}, {"bad_framing", 1002},
	{"missing_endpoint", 1008}, {"invalid_endpoint", 1008}, {"bad_response", 1011},
	{"bad_frame", 1002}, {"bad_text", 1007}, {"not_found", 1008},
	{"method_not_allowed", 1008}, {"upgrade_required", 1008}, {"not_implemented", 1008},
	{"unauthenticated", 1008}, {"forbidden", 1008}, {"protocol_error", 1002},
	{"flow_control", 1008}, {"unsupported_data", 1003}, {"version_mismatch", 1002},
	{"head_too_large", 1009}, {"head_timeout", 1008}, {"body_timeout", 1008},
	{"upstream_timeout", 1008}, {"write_timeout", 1008}, {"heartbeat_timeout", 1008},
	{"idle_timeout", 1000}, {"message_too_big", 1009}, {"stream_limit", 1013},
	{"overloaded", 1013}, {"no_upstream", 1011}, {"upstream_lost", 1011},
	{"service_unreachable", 1011}, {"verifier_unavailable", 1013}, {"draining", 1001},
	{"not_mine", 1011}, {"invalid_query", 1008}, {"unknown_node", 1008},
	{"node_unreachable", 1011}, {"node_timeout", 1011}, {"target_too_long", 1009},
	{"loop_detected", 1008}, {"quota_exceeded", 1013}, {"paused", 1013},
	{"misdirected", 1008}, {"service_reset", 1014}, {"route_unreachable", 1011},
	{"folder_unavailable", 1013},
}

// Error returns the reason's name, such as "bad_frame".
func (r Reason) Error() string { return table[r].name }

// CloseCode returns the reason's WebSocket close code.
func (r Reason) CloseCode() uint16 { return table[r].closeCode }

// FromCode returns the reason for an RPC code, or Internal if the code is unknown.
func FromCode(code uint64) Reason {
	if code >= uint64(len(table)) {
		return Internal
	}
	return Reason(code)
}

// FromName looks up a reason by its name.
func FromName(name string) (Reason, bool) {
	for code, entry := range table {
		if entry.name == name {
			return Reason(code), true
		}
	}
	return Internal, false
}

// FromError returns the reason that err wraps, or ConnectionLost for an I/O error.
func FromError(err error) Reason {
	r := ConnectionLost
	errors.As(err, &r)
	return r
}

// FromClose returns the reason for the code and text of a WebSocket Close frame.
func FromClose(code uint16, text string) Reason {
	if r, ok := FromName(text); ok && r.CloseCode() == code && code != 1000 {
		return r
	}
	switch code {
	case 1000:
		return Closed
	case 1001, 1012:
		return Draining
	case 1002, 1008, 1010:
		return ProtocolError
	case 1003:
		return UnsupportedData
	case 1007:
		return BadText
	case 1009:
		return MessageTooBig
	case 1013:
		return Overloaded
	case 1014:
		return UpstreamLost
	}
	return Internal
}
