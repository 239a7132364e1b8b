package apierrors

import "testing"

// TestConnectionCause checks that gRPC's low-level connection errors are rewritten as plain
// messages for operators.
func TestConnectionCause(t *testing.T) {
	const preface, dialing = "error reading server preface: ", "transport: Error while dialing: "
	for _, tt := range []struct{ message, want string }{
		{"lookup nowhere.example: no such host", "lookup nowhere.example: no such host"},
		{"pickfirst: health check failure: connection active but health check failed. " +
			"status=NOT_SERVING",
			"no replica is ready"},
		{`connection error: desc = "` + dialing +
			`dial tcp 127.0.0.1:1: connect: connection refused"`,
			"connection refused by 127.0.0.1:1"},
		{`connection error: desc = "` + preface + `remote error: tls: certificate required"`,
			"remote error: tls: certificate required"},
		{`connection error: desc = "` + preface + `read tcp 127.0.0.1:2->127.0.0.1:1: i/o timeout"`,
			"read tcp 127.0.0.1:2->127.0.0.1:1: i/o timeout"},
		{`connection error: desc = "` + preface + `http2: frame too large"`, WrongPort},
		{`connection error: desc = "` + preface + "read tcp 127.0.0.1:2->127.0.0.1:1: " +
			`use of closed network connection"`, "no answer from 127.0.0.1:1"},
		{`connection error: desc = "` + preface + "read unix @->/run/s.sock: " +
			`use of closed network connection"`, "no answer from /run/s.sock"},
		{`connection error: desc = "` + dialing + `dial tcp: lookup n1: no such host"`,
			"lookup n1: no such host"},
		{"pickfirst: health check failure: connection active but received health check RPC " +
			"error: rpc error: code = FailedPrecondition desc = this address has the HTTP API",
			"this address has the HTTP API"},
	} {
		if got := ConnectionCause(tt.message); got != tt.want {
			t.Errorf("ConnectionCause(%q) = %q, want %q", tt.message, got, tt.want)
		}
	}
}
