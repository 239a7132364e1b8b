package server

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/callers"
	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// counted holds the nonzero series of consentd_checks_total, keyed by their labels, for example
// "forwarded batch failed STALE".
type counted map[string]int

func checksCounted(t *testing.T, registry *prometheus.Registry) counted {
	t.Helper()
	got := counted{}
	for _, family := range must[[]*dto.MetricFamily](t)(registry.Gather()) {
		if family.GetName() != "consentd_checks_total" {
			continue
		}
		for _, metric := range family.GetMetric() {
			labels := map[string]string{}
			for _, label := range metric.GetLabel() {
				labels[label.GetName()] = label.GetValue()
			}
			key := labels["call"] + " " + labels["outcome"] + " " + labels["reason"]
			key = strings.TrimSpace(key)
			if labels["forwarded"] == "true" {
				key = "forwarded " + key
			}
			if n := int(metric.GetCounter().GetValue()); n != 0 {
				got[key] = n
			}
		}
	}
	return got
}

// wantCounted waits until the server is idle and has counted at least the expected number of
// checks, then compares the counts.
func wantCounted(t *testing.T, server *Server, registry *prometheus.Registry, want counted) {
	t.Helper()
	total := func(c counted) (sum int) {
		for _, n := range c {
			sum += n
		}
		return sum
	}
	testwait.For(t, "the checks to be counted", func() bool {
		return server.shared.calls.Running() == 0 &&
			total(checksCounted(t, registry)) >= total(want)
	})
	if diff := cmp.Diff(want, checksCounted(t, registry)); diff != "" {
		t.Errorf("consentd_checks_total mismatch (-want +got):\n%s", diff)
	}
}

// streamAll opens a stream for method, sends the messages and drains the responses.
func streamAll(ctx context.Context, r *rig, method string, messages ...any) {
	stream, err := r.conn.NewStream(ctx,
		&grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, method)
	if err != nil {
		return
	}
	for _, message := range messages {
		stream.SendMsg(message)
	}
	stream.CloseSend()
	for err == nil {
		err = stream.RecvMsg(new(wrapperspb.BoolValue))
	}
}

// checkCalls has a function for each kind of RPC that checks the named permission. The responses
// are ignored.
var checkCalls = map[string]struct {
	label string
	send  func(ctx context.Context, r *rig, permission string, ids ...string)
}{
	"Check": {"check", func(ctx context.Context, r *rig, name string, ids ...string) {
		for _, id := range ids {
			r.permissions.Check(ctx, &consentv1.CheckRequest{
				Subject: id, Permissions: []string{"crm_storage", name, name},
			})
		}
	}},
	"vendors": {"check", func(ctx context.Context, r *rig, name string, ids ...string) {
		for _, id := range ids {
			r.permissions.Check(ctx, &consentv1.CheckRequest{
				Subject: id, Permissions: []string{name}, AlsoKnownAs: []string{"cookie-1"},
				Signals: &consentv1.Signals{Vendors: []uint32{1, 2, 755}},
			})
		}
	}},
	"StreamCheck": {"check", func(ctx context.Context, r *rig, name string, ids ...string) {
		// All requests use the same correlation id.
		var questions []*consentv1.StreamCheckRequest
		for _, id := range ids {
			questions = append(questions,
				ask(0, &consentv1.CheckRequest{Subject: id, Permissions: []string{name}}))
		}
		questions[0].Also = questions[1:]
		streamAll(ctx, r, consentv1.PermissionService_StreamCheck_FullMethodName, questions[0])
	}},
	"BatchCheck": {"batch", func(ctx context.Context, r *rig, name string, ids ...string) {
		batch := &consentv1.BatchCheckRequest{Permissions: []string{"crm_storage", name}}
		for _, id := range ids {
			batch.Questions = append(batch.Questions, &consentv1.CheckQuestion{Subject: id})
		}
		r.permissions.BatchCheck(ctx, batch)
	}},
	"CheckSegment": {"segment", func(ctx context.Context, r *rig, name string, ids ...string) {
		streamAll(ctx, r, consentv1.PermissionService_CheckSegment_FullMethodName,
			&consentv1.CheckSegmentRequest{Message: &consentv1.CheckSegmentRequest_Segment{
				Segment: &consentv1.Segment{Permission: name},
			}},
			&consentv1.CheckSegmentRequest{
				Message: &consentv1.CheckSegmentRequest_Subjects{Subjects: packed(ids...)},
			})
	}},
	"Explain": {"explain", func(ctx context.Context, r *rig, name string, ids ...string) {
		var questions []*consentv1.ExplainRequest
		for _, id := range ids {
			questions = append(questions,
				&consentv1.ExplainRequest{Subject: id, Permissions: []string{name}})
		}
		questions[0].Also = questions[1:]
		r.permissions.Explain(ctx, questions[0])
	}},
	"Compare": {"compare", func(ctx context.Context, r *rig, name string, ids ...string) {
		request := new(consentv1.CompareRequest)
		for _, id := range ids {
			request.Decisions = append(request.Decisions, &consentv1.OwnDecision{
				Subject: id, Permission: name, Decision: consentv1.Decision_DECISION_ALLOW,
			})
		}
		r.permissions.Compare(ctx, request)
	}},
}

// TestChecksAreCounted sends three checks through each kind of RPC, for each kind of failure.
func TestChecksAreCounted(t *testing.T) {
	failing := func(err error) func(*memoryBackend) {
		return func(m *memoryBackend) { m.failWith(func(string) error { return err }) }
	}
	for fault, tt := range map[string]struct {
		permission, lastID string
		prepare            func(*memoryBackend)
		want               counted
	}{
		"none":       {"crm_storage", "c", nil, counted{"answered": 3}},
		"misspelled": {"crm_strage", "c", nil, counted{"rejected UNKNOWN_PERMISSION": 3}},
		"bad id": {
			"crm_storage", "undefined", nil, counted{"answered": 2, "rejected INVALID_ARGUMENT": 1},
		},
		"stale":    {"crm_storage", "c", failing(consent.ErrStale), counted{"failed STALE": 3}},
		"internal": {"crm_storage", "c", failing(errors.New("bug")), counted{"failed INTERNAL": 3}},
	} {
		for name, call := range checkCalls {
			t.Run(fault+"/"+name, func(t *testing.T) {
				r := newRig(t)
				if tt.prepare != nil {
					tt.prepare(r.memory)
				}
				call.send(background(t), r, tt.permission, "a", "b", tt.lastID)

				want := counted{}
				for outcome, n := range tt.want {
					want[call.label+" "+outcome] = n
				}
				wantCounted(t, r.server, r.registry, want)
			})
		}
	}
}

// TestRefusedChecksAreCounted covers checks that are rejected before they reach a handler.
func TestRefusedChecksAreCounted(t *testing.T) {
	const (
		check       = consentv1.PermissionService_Check_FullMethodName
		streamCheck = consentv1.PermissionService_StreamCheck_FullMethodName
	)
	for name, call := range checkCalls {
		t.Run("unknown caller/"+name, func(t *testing.T) {
			r := newRig(t, withCallers(t))
			call.send(as(background(t), "wrong"), r, "crm_storage", "a")
			wantCounted(t, r.server, r.registry,
				counted{call.label + " rejected UNAUTHENTICATED": 1})
		})
		t.Run("no capacity/"+name, func(t *testing.T) {
			r := newRig(t)
			occupy(t, r.server.shared.gate, DefaultInFlight)
			call.send(background(t), r, "crm_storage", "a", "b")
			wantCounted(t, r.server, r.registry, counted{call.label + " failed OVERLOADED": 2})
		})
	}

	t.Run("rate limit", func(t *testing.T) {
		list := parseCallers(t, "callers:\n  sidecar: {token_sha256: "+callers.HashToken("sidecar")+
			", roles: [check], max_checks_per_second: 1}\n")
		now := time.Now()
		r := newRig(t, func(o *Options) {
			o.Callers, o.Now = callers.Fixed(list), func() time.Time { return now }
		})
		r.exhaustRate(t, "sidecar")
		checkCalls["BatchCheck"].send(as(background(t), "sidecar"), r, "crm_storage", "a", "b")
		wantCounted(t, r.server, r.registry, counted{"batch failed OVERLOADED": 2})
	})

	tooLarge := wrapperspb.String(strings.Repeat("x", 5<<20))
	longList := &consentv1.CheckRequest{Permissions: make([]string, 100_000)}
	for name, tt := range map[string]struct {
		method   string
		messages []any
		want     counted
	}{
		"undecodable": {
			check, []any{wrapperspb.Bytes([]byte{0xff})},
			counted{"check rejected INVALID_ARGUMENT": 1},
		},
		"too large": {check, []any{tooLarge}, counted{"check rejected MESSAGE_TOO_LARGE": 1}},
		"long list": {check, []any{longList}, counted{"check rejected MESSAGE_TOO_LARGE": 1}},
		"too large on a stream": {
			streamCheck, []any{tooLarge}, counted{"check rejected MESSAGE_TOO_LARGE": 1},
		},
		"empty stream": {streamCheck, nil, counted{}},
		"no check": {
			consentv1.RecordService_WriteEvents_FullMethodName, []any{tooLarge}, counted{},
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			streamAll(background(t), r, tt.method, tt.messages...)
			wantCounted(t, r.server, r.registry, tt.want)
		})
	}
}

// TestAbandonedChecksAreCounted cancels calls while the server is waiting for a view. The checks
// must still be counted, and single checks must still be timed.
func TestAbandonedChecksAreCounted(t *testing.T) {
	for name, call := range checkCalls {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithCancel(background(t))
			defer cancel()
			r := newRig(t, func(o *Options) { o.State = hangingState{o.State, cancel} })
			// Simulate a slow machine, where the background sampler runs before the call.
			r.server.shared.propagation.NoteRevision()

			call.send(ctx, r, "crm_storage", "a")
			wantCounted(t, r.server, r.registry, counted{call.label + " failed CANCELLED": 1})
			isTimed := strings.Contains(r.metrics(t), "\nconsentd_check_seconds_count 1\n")
			if isTimed != (call.label == "check") {
				t.Errorf("latency recorded in consentd_check_seconds = %t, want %t",
					isTimed, !isTimed)
			}
		})
	}
}

// hangingState cancels the client's call and blocks View until the server sees the cancellation.
type hangingState struct {
	State
	giveUp func()
}

func (s hangingState) View(ctx context.Context, c consent.Consistency) (backend.View, error) {
	// Skip background reads, which are never canceled and would block forever.
	if isCall := ctx.Done() != nil; isCall {
		s.giveUp()
		<-ctx.Done()
	}
	return s.State.View(context.WithoutCancel(ctx), c)
}

func TestHTTPChecksAreCounted(t *testing.T) {
	const (
		good     = `{"subject": "a", "permissions": ["crm_storage"]}`
		line     = `{"check": ` + good + "}\n"
		visitor  = "/v1/forward-auth?permission=crm_storage"
		hasID    = "Consent-Subject: a"
		rejected = "check rejected "
	)
	longList := `{"permissions": [` + strings.Repeat(`"",`, 100_000) + `""]}`
	for name, tt := range map[string]struct {
		path, body, header string
		want               counted
	}{
		"answered": {"/v1/check", good, "", counted{"check answered": 1}},
		"misspelled": {
			"/v1/check", `{"subject": "a", "permissions": ["crm"]}`, "",
			counted{rejected + "UNKNOWN_PERMISSION": 1},
		},
		"bad JSON":  {"/v1/check", "{", "", counted{rejected + "INVALID_ARGUMENT": 1}},
		"long list": {"/v1/check", longList, "", counted{rejected + "MESSAGE_TOO_LARGE": 1}},
		"parameter": {"/v1/check?a=b", good, "", counted{rejected + "INVALID_ARGUMENT": 1}},
		"not JSON": {
			"/v1/check", good, "Content-Type: text/plain", counted{rejected + "NOT_JSON": 1},
		},
		"foreign site": {
			"/v1/check", good, "Origin: http://a.example", counted{rejected + "FOREIGN_SITE": 1},
		},
		"deadline": {
			"/v1/check", good, "Grpc-Timeout: 1n", counted{"check failed DEADLINE_EXCEEDED": 1},
		},
		"bad batch":   {"/v1/checks", "{", "", counted{"batch rejected INVALID_ARGUMENT": 1}},
		"bad segment": {"/v1/segments", "{", "", counted{"segment rejected INVALID_ARGUMENT": 1}},
		"bad past": {
			"/v1/explain", `{"at": "x"}`, "", counted{"explain rejected INVALID_ARGUMENT": 1},
		},
		"no check": {"/v1/events", "{", "", counted{}},
		"bad line": {
			"/v1/checks:stream", line + line + "{\n" + line, "",
			counted{"check answered": 2, rejected + "INVALID_ARGUMENT": 1},
		},
		"ping":              {"/v1/checks:stream", "\n", "Consentd-Ping: true", counted{}},
		"visitor":           {visitor, "", hasID, counted{"check answered": 1}},
		"anonymous visitor": {visitor, "", "", counted{rejected + "SUBJECT_MISSING": 1}},
		"proxy's permission": {
			visitor + "&permission=crm", "", hasID, counted{rejected + "UNKNOWN_PERMISSION": 1},
		},
		"proxy's URL": {visitor + "&a=b", "", hasID, counted{rejected + "INVALID_ARGUMENT": 1}},
		"proxy's header": {
			visitor + "&cookie=id", "", "Cookie: id=a\nGrpc-Timeout: x",
			counted{rejected + "INVALID_ARGUMENT": 1},
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newHTTPRig(t)
			request := r.request(t, http.MethodPost, tt.path, tt.body)
			maps.Copy(request.Header, headersOf(tt.header))
			r.do(t, request)
			wantCounted(t, r.server, r.registry, tt.want)
		})
	}
}

// TestForwardedChecksAreMarked uses a sidecar that caches no tenants. Both servers count each
// check, and the replica labels it as forwarded.
func TestForwardedChecksAreMarked(t *testing.T) {
	for name, call := range checkCalls {
		t.Run(name, func(t *testing.T) {
			replica := newRig(t)
			sidecar := newRig(t, func(o *Options) {
				*o = Options{
					State: &memoryCache{State: newMemoryAt(replica.memory)}, Upstream: replica.conn,
					Registerer: o.Registerer,
				}
			})
			call.send(background(t), sidecar, "crm_storage", "a", "b")
			call.send(background(t), sidecar, "crm_strage", "a")

			want := counted{
				call.label + " answered": 2, call.label + " rejected UNKNOWN_PERMISSION": 1,
			}
			wantCounted(t, sidecar.server, sidecar.registry, want)

			// A sidecar forwards the items of a Compare request as single checks.
			label := "forwarded " + strings.Replace(call.label, "compare", "check", 1)
			wantCounted(t, replica.server, replica.registry,
				counted{label + " answered": 2, label + " rejected UNKNOWN_PERMISSION": 1})
		})
	}
}

// newMemoryAt returns a backend with no tenants at the same revision as other.
func newMemoryAt(other *memoryBackend) *memoryBackend {
	m := newMemory()
	m.index = other.index
	return m
}

// TestMethodSeriesBeginWithFirstCall checks that per-method series are created lazily, which keeps
// cardinality low for large sidecar fleets.
func TestMethodSeriesBeginWithFirstCall(t *testing.T) {
	r := newRig(t)
	if text := r.metrics(t); strings.Contains(text, "grpc_server_") {
		t.Errorf("idle server exports grpc_server_ series, want none:\n%s", text)
	}

	r.check(t, anna, "crm_storage")
	text := r.metrics(t)
	for _, name := range []string{
		"started_total", "msg_received_total", "msg_sent_total", "handling_seconds_count",
	} {
		want := "grpc_server_" + name + `{grpc_method="Check",` +
			`grpc_service="consent.v1.PermissionService",grpc_type="unary"} 1`
		if !strings.Contains(text, want) {
			t.Errorf("metrics output does not contain %s", want)
		}
	}
}
