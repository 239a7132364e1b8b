package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
)

const cookie = "cookie-17"

// personAnswer is the result of checking one permission, independent of the endpoint.
type personAnswer struct {
	reason     consentv1.Reason
	considered *consentv1.Considered
	err        error
	vendors    []uint32 // allowed vendors
}

func answerOf(
	results []*consentv1.CheckResult, considered *consentv1.Considered, err error,
) personAnswer {
	if err == nil && len(results) != 1 {
		err = fmt.Errorf("got %d results, want 1", len(results))
	}
	if err == nil {
		err = status.FromProto(results[0].GetStatus()).Err()
	}
	if err != nil {
		return personAnswer{err: err}
	}
	answer := results[0].GetAnswer()
	return personAnswer{answer.GetReason(), considered, nil, answer.GetAllowedVendors()}
}

// everyCheck returns a function for each gRPC method that can run a check, keyed by method name.
func everyCheck(t *testing.T, r *rig) map[string]func(*consentv1.CheckRequest) personAnswer {
	t.Helper()
	return map[string]func(*consentv1.CheckRequest) personAnswer{
		"Check": func(q *consentv1.CheckRequest) personAnswer {
			reply, err := r.permissions.Check(background(t), q)
			return answerOf(reply.GetResults(), reply.GetConsidered(), err)
		},
		"BatchCheck": func(q *consentv1.CheckRequest) personAnswer {
			reply, err := r.permissions.BatchCheck(background(t), &consentv1.BatchCheckRequest{
				Questions: []*consentv1.CheckQuestion{{
					Subject: q.GetSubject(), Permissions: q.GetPermissions(),
					AlsoKnownAs: q.GetAlsoKnownAs(), Signals: q.GetSignals(),
				}},
			})
			if err != nil {
				return personAnswer{err: err}
			}
			item := reply.GetItems()[0]
			return answerOf(item.GetResults(), item.GetConsidered(), nil)
		},
		"StreamCheck": func(q *consentv1.CheckRequest) personAnswer {
			stream, err := r.permissions.StreamCheck(background(t))
			if err == nil {
				err = stream.Send(ask(1, q))
			}
			if err != nil {
				return personAnswer{err: err}
			}
			defer func() { _ = stream.CloseSend() }()
			reply, err := stream.Recv()
			if err == nil {
				err = status.FromProto(reply.GetStatus()).Err()
			}
			return answerOf(reply.GetCheck().GetResults(), reply.GetCheck().GetConsidered(), err)
		},
		"Explain": func(q *consentv1.CheckRequest) personAnswer {
			reply, err := r.permissions.Explain(background(t), &consentv1.ExplainRequest{
				Subject: q.GetSubject(), Permissions: q.GetPermissions(),
				AlsoKnownAs: q.GetAlsoKnownAs(), Signals: q.GetSignals(),
			})
			if err != nil {
				return personAnswer{err: err}
			}
			answer := reply.GetExplanations()[0].GetAnswer()
			return personAnswer{
				answer.GetReason(), reply.GetConsidered(), nil, answer.GetAllowedVendors(),
			}
		},
	}
}

// TestCheckWithAliases sends requests with aliases to every check endpoint.
func TestCheckWithAliases(t *testing.T) {
	r := newRig(t)
	r.write(t, grant(anna, web), grant("bought", web),
		eventOf(cookie, consentv1.EventKind_EVENT_KIND_WITHDRAWN, web))
	tests := []struct {
		name, subject string
		further       []string
		want          consentv1.Reason
	}{
		{"none", anna, nil, consentv1.Reason_REASON_CONSENT},
		{"a denial", anna, []string{cookie}, consentv1.Reason_REASON_WITHDRAWN},
		{"a denial that isn't the first", anna, []string{"a", "b", "c", "d", "e", "f", cookie},
			consentv1.Reason_REASON_WITHDRAWN},
		{"unknown ids", anna, []string{"a", "b"}, consentv1.Reason_REASON_CONSENT},
		{"a consent", "nobody", []string{anna}, consentv1.Reason_REASON_NO_CONSENT},
		{"the subject again, twice", anna, []string{"ANNA@example.org", anna},
			consentv1.Reason_REASON_CONSENT},
	}
	for endpoint, check := range everyCheck(t, r) {
		for _, tt := range tests {
			t.Run(endpoint+"/"+tt.name, func(t *testing.T) {
				got := check(&consentv1.CheckRequest{
					Subject: tt.subject, Permissions: []string{web}, AlsoKnownAs: tt.further,
				})
				if got.err != nil || got.reason != tt.want ||
					int(got.considered.GetAlsoKnownAs()) != len(tt.further) ||
					(got.considered == nil) != (tt.further == nil) {
					t.Errorf("%s() = %+v, want %v with %d aliases considered",
						endpoint, got, tt.want, len(tt.further))
				}
			})
		}
		for field, further := range map[string][]string{
			"also_known_as[1]": {cookie, strings.Repeat("x", subjectid.MaxBytes+1)},
			"also_known_as":    make([]string, 8),
		} {
			wantViolation(t, check(&consentv1.CheckRequest{
				Subject: anna, Permissions: []string{web}, AlsoKnownAs: further,
			}).err, field)
		}
	}
}

// TestAliasesOverHTTP checks that an alias's opt-out causes the same denial over HTTP as over
// gRPC.
func TestAliasesOverHTTP(t *testing.T) {
	r := newHTTPRig(t)
	r.write(t, grant(anna, "recommendations/web"),
		eventOf(cookie, consentv1.EventKind_EVENT_KIND_WITHDRAWN))
	const question = `"subject": "` + anna + `", "also_known_as": ["` + cookie + `"]`
	const permissions = `"permissions": ["recommendations/web"]`
	for path, body := range map[string]string{
		"/v1/check":   `{` + question + `, ` + permissions + `}`,
		"/v1/checks":  `{"questions": [{` + question + `}], ` + permissions + `}`,
		"/v1/explain": `{` + question + `, ` + permissions + `}`,
	} {
		text := r.post(t, path, body)
		var reply map[string]any
		if err := json.Unmarshal([]byte(text), &reply); err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(text, `"REASON_WITHDRAWN"`) ||
			!strings.Contains(text, `"considered"`) ||
			!strings.Contains(strings.ReplaceAll(text, " ", ""), `"also_known_as":1`) {
			t.Errorf("POST %s = %s, want REASON_WITHDRAWN with 1 alias considered", path, text)
		}
	}
}

// moveDenial moves a suppression from one id to another after the given number of record reads.
func (m *memoryBackend) moveDenial(t *testing.T, from, to string, afterReads int) {
	t.Helper()
	reads := 0
	m.failWith(func(call string) error {
		if call != "Record" {
			return nil
		}
		if reads++; reads != afterReads+1 {
			return nil
		}
		_, err := m.Write(context.Background(), backend.Write{
			Tenant: defaultTenant, RequestID: backend.RequestID{byte(afterReads), 1},
			Events: []event.SubjectEvent{
				{Subject: from, Event: event.Event{Kind: event.Unsuppressed}},
				{Subject: to, Event: event.Event{Kind: event.Suppressed}},
			},
		})
		return err
	})
}

// TestDenialMovesToAnotherID moves a suppression between two ids while a check is reading their
// records. The check must not combine one id's old record with the other's new record.
func TestDenialMovesToAnotherID(t *testing.T) {
	for _, endpoint := range []string{"Check", "BatchCheck", "StreamCheck", "Explain"} {
		for _, cached := range []bool{false, true} {
			if cached && endpoint == "Explain" {
				continue // sidecars forward Explain to a replica
			}
			for reads := range 4 {
				for from, to := range map[string]string{anna: cookie, cookie: anna} {
					t.Run(fmt.Sprintf("%s/cached=%t/%d reads before/from %s",
						endpoint, cached, reads,
						from), func(t *testing.T) {
						r := newRig(t, func(o *Options) {
							if cached {
								o.State = &memoryCache{
									State: o.State, isCached: func(string) bool { return true },
								}
								o.Upstream = &fakeUpstream{answer: noAnswer}
								o.Records, o.Policies, o.Cluster, o.Watching = nil, nil, nil, nil
							}
						})
						r.memory.suppress(t, from)
						r.memory.moveDenial(t, from, to, reads)
						got := everyCheck(t, r)[endpoint](&consentv1.CheckRequest{
							Subject: anna, Permissions: []string{"newsletter/phone"},
							AlsoKnownAs: []string{cookie},
						})
						// After the write, a sidecar forwards the whole batch to a replica.
						if got.reason != consentv1.Reason_REASON_SUPPRESSED &&
							(got.err == nil || !cached || endpoint != "BatchCheck") {
							t.Errorf("%s() = %+v, want SUPPRESSED", endpoint, got)
						}
					})
				}
			}
		}
	}
}

func noAnswer(context.Context, proto.Message, proto.Message) error { return consent.ErrStale }

// suppress records a consent for anna and a suppression for the given id.
func (m *memoryBackend) suppress(t *testing.T, subject string) {
	t.Helper()
	if _, err := m.Write(t.Context(), backend.Write{
		Tenant: defaultTenant, Events: []event.SubjectEvent{
			{Subject: anna, Event: event.Event{
				Kind:  event.Granted,
				Scope: event.Scope{Permissions: []string{"newsletter/phone"}},
				Evidence: event.Evidence{
					NoticeVersion: 3, Method: event.MethodWebForm, Source: "shop", Reference: "1",
				},
			}},
			{Subject: subject, Event: event.Event{Kind: event.Suppressed}},
		},
	}); err != nil {
		t.Fatal(err)
	}
}

// TestOldReplicaResponseIsRejected checks that a sidecar rejects the response of a first-release
// replica, which ignores aliases and signals and so may miss an opt-out.
func TestOldReplicaResponseIsRejected(t *testing.T) {
	p := newSidecar(t, nothingCached)
	answer := func() []*consentv1.CheckResult {
		return []*consentv1.CheckResult{{Result: &consentv1.CheckResult_Answer{
			Answer: &consentv1.Answer{Decision: consentv1.Decision_DECISION_ALLOW},
		}}}
	}
	considers := &consentv1.Considered{AlsoKnownAs: 1, Gpc: true}
	for _, tt := range []struct {
		name    string
		further []string
		signals *consentv1.Signals
		says    *consentv1.Considered
		refused bool
	}{
		{name: "a plain question"},
		{"a further id", []string{cookie}, nil, nil, true},
		{"signals", nil, &consentv1.Signals{Gpc: true}, nil, true},
		{"both", []string{cookie}, &consentv1.Signals{Gpc: true}, considers, false},
		{"not all", []string{cookie}, &consentv1.Signals{Gpc: true, Gpp: "x"}, considers, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			explained := []*consentv1.Explanation{{Answer: answer()[0].GetAnswer()}}
			isFurther := false
			p.upstream.answer = func(_ context.Context, _, reply proto.Message) error {
				switch reply := reply.(type) {
				case *consentv1.CheckResponse:
					reply.Results, reply.Considered = answer(), tt.says
					reply.Age = durationpb.New(0)
				case *consentv1.ExplainResponse:
					reply.Considered, reply.Age = tt.says, durationpb.New(0)
					reply.Explanations = explained
					if isFurther {
						reply.Considered = nil
						reply.Also = []*consentv1.ExplainResponse{
							{Considered: tt.says, Explanations: explained},
						}
					}
				case *consentv1.BatchCheckResponse:
					reply.Age = durationpb.New(0)
					reply.Items = []*consentv1.BatchCheckItem{
						{Results: answer(), Considered: tt.says}, {Results: answer()},
					}
				}
				return nil
			}
			_, conn := serve(t, Options{State: p.cache, Upstream: p.upstream})
			permissions := consentv1.NewPermissionServiceClient(conn)
			_, checked := permissions.Check(background(t), &consentv1.CheckRequest{
				Tenant: "elsewhere", Subject: anna, Permissions: []string{"crm_storage"},
				AlsoKnownAs: tt.further, Signals: tt.signals,
			})
			question := &consentv1.ExplainRequest{
				Subject: anna, AlsoKnownAs: tt.further, Signals: tt.signals,
			}
			_, explainedOne := permissions.Explain(background(t), question)
			isFurther = true
			_, explainedSecond := permissions.Explain(background(t), &consentv1.ExplainRequest{
				Subject: anna, Also: []*consentv1.ExplainRequest{question},
			})
			batch := must[*consentv1.BatchCheckResponse](t)(permissions.BatchCheck(background(t),
				&consentv1.BatchCheckRequest{
					Permissions: []string{"crm_storage"},
					Questions: []*consentv1.CheckQuestion{
						{Subject: anna, AlsoKnownAs: tt.further, Signals: tt.signals},
						{Subject: anna},
					},
				}))
			item := batch.GetItems()[0]
			for name, err := range map[string]error{
				"Check": checked, "Explain": explainedOne,
				"Explain of a second question": explainedSecond,
				"an item":                      status.FromProto(item.GetStatus()).Err(),
				"its result": status.FromProto(
					item.GetResults()[0].GetStatus()).Err(),
			} {
				switch {
				case tt.refused:
					s := wantError(t, err, codes.FailedPrecondition, "UPGRADE_REPLICAS")
					if !strings.Contains(s.Message(), "upgrade the replicas") {
						t.Errorf("%s: status = %v, want it to contain \"upgrade the replicas\"",
							name, s)
					}
				case err != nil:
					t.Errorf("%s: error = %v, want nil", name, err)
				}
			}
			if other := batch.GetItems()[1]; other.GetResults()[0].GetAnswer() == nil {
				t.Errorf("batch item without aliases or signals = %v, want an answer", other)
			}
		})
	}
}

// TestUncachedAliasRecord checks a sidecar cache miss for an alias. StreamCheck fetches the
// record, and BatchCheck is forwarded to a replica.
func TestUncachedAliasRecord(t *testing.T) {
	p := newSidecar(t, func(subject string) bool { return subject != cookie })
	if _, err := p.memory.Write(t.Context(), backend.Write{
		Tenant: defaultTenant, Events: []event.SubjectEvent{
			{Subject: cookie, Event: event.Event{Kind: event.Restricted}},
		},
	}); err != nil {
		t.Fatal(err)
	}
	fetched := 0
	p.cache.beforeFetch = func() { fetched++ }
	question := &consentv1.CheckRequest{
		Subject: anna, Permissions: []string{"crm_storage"}, AlsoKnownAs: []string{cookie},
	}
	stream := sidecarStream(t, p, p.cache)
	if err := stream.Send(ask(1, question)); err != nil {
		t.Fatal(err)
	}
	reply := must[*consentv1.StreamCheckResponse](t)(stream.Recv())
	if got := reasonOf(t, reply.GetCheck()); got != consentv1.Reason_REASON_RESTRICTED ||
		fetched == 0 {
		t.Errorf("StreamCheck() = %v after %d fetches, want RESTRICTED after at least 1",
			got, fetched)
	}
	asked := errors.New("asked")
	p.upstream.answer = func(_ context.Context, request, _ proto.Message) error {
		batch, _ := request.(*consentv1.BatchCheckRequest)
		if got := batch.GetQuestions()[0].GetAlsoKnownAs(); !slices.Equal(got, []string{cookie}) {
			t.Errorf("forwarded aliases = %v, want [%s]", got, cookie)
		}
		return asked
	}
	request := batchRequest(anna)
	request.Questions[0].AlsoKnownAs = []string{cookie}
	if _, err := p.service.batchCheckProto(background(t), t, request); err == nil {
		t.Error("BatchCheck() with an uncached alias succeeded, want the replica's error")
	}
}

// TestDeniedBy checks that DeniedBy lists the aliases that caused a denial.
func TestDeniedBy(t *testing.T) {

	r := newRig(t)
	objected := eventOf("objector", consentv1.EventKind_EVENT_KIND_OBJECTED, web)
	r.write(t, grant(anna, web), objected,
		eventOf("w1", consentv1.EventKind_EVENT_KIND_WITHDRAWN, web),
		eventOf("w2", consentv1.EventKind_EVENT_KIND_WITHDRAWN, web),
		eventOf("denied", consentv1.EventKind_EVENT_KIND_RESTRICTED))
	for _, tt := range []struct {
		name, subject string
		further, want []string
	}{
		{"nobody", anna, []string{"x", "y"}, nil},
		{"one", anna, []string{"x", "w1", "y"}, []string{"w1"}},
		{"each alone", anna, []string{"w1", "x", "w2"}, []string{"w1", "w2"}},
		{"the subject itself", "denied", []string{"w1"}, nil},
	} {
		t.Run(tt.name, func(t *testing.T) {
			reply := must[*consentv1.ExplainResponse](t)(r.permissions.Explain(background(t),
				&consentv1.ExplainRequest{
					Subject: tt.subject, Permissions: []string{web}, AlsoKnownAs: tt.further,
				}))
			if got := reply.GetExplanations()[0].GetDeniedBy(); !slices.Equal(got, tt.want) {
				t.Errorf("DeniedBy = %v, want %v; response: %v", got, tt.want, reply)
			}
		})
	}
	_, err := r.permissions.Explain(background(t), &consentv1.ExplainRequest{
		Subject: anna, Suppose: []*consentv1.Event{{
			Kind: consentv1.EventKind_EVENT_KIND_LINKED, Linked: []string{"w1"}, OccurredAt: ago(1),
		}},
	})
	wantViolation(t, err, "suppose[0].kind")
}

// TestSupposedEventsKeepLinkedDenials checks that opt-outs from linked ids survive when a
// hypothetical past event refolds the history. Those opt-outs are in the subject's record but not
// in its history.
func TestSupposedEventsKeepLinkedDenials(t *testing.T) {
	r := newRig(t)
	link := eventOf(anna, consentv1.EventKind_EVENT_KIND_LINKED)
	link.Scope, link.Linked, link.OccurredAt = nil, []string{cookie}, ago(time.Hour)
	r.write(t, link, eventOf(cookie, consentv1.EventKind_EVENT_KIND_WITHDRAWN, web))
	r.memory.mu.Lock()
	tenant := r.memory.tenants[defaultTenant]
	linked, other := r.memory.subjects[memoryKey{defaultTenant, anna}],
		r.memory.subjects[memoryKey{defaultTenant, cookie}]
	own, _, _ := rules.FoldLate(nil, nil, linked.history[0].Event, rules.FoldContext{
		Tenant: tenant.Number, Names: tenant.Names, Index: r.memory.index,
		Rules: version.NewestRules,
	})
	linked.record = own.WithDenialsOf(other.record, tenant)
	r.memory.mu.Unlock()
	supposed := grant("", web, func(e *consentv1.Event) { e.OccurredAt = ago(2 * time.Hour) })
	reply := must[*consentv1.ExplainResponse](t)(r.permissions.Explain(background(t),
		&consentv1.ExplainRequest{
			Subject: anna, Permissions: []string{web}, Suppose: []*consentv1.Event{supposed},
		}))
	answer := reply.GetExplanations()[0].GetAnswer()
	if answer.GetReason() != consentv1.Reason_REASON_WITHDRAWN {
		t.Errorf("Explain() answer = %v, want WITHDRAWN", answer)
	}
}

func TestKeepCase(t *testing.T) {
	r := newRig(t)
	r.memory.put(t, "strict", "keep_case: true\n"+testPolicy)
	for tenant, want := range map[string]string{"default": "CONSENT", "strict": "NO_CONSENT"} {
		e := grant("ANNA@example.org", "recommendations/web")
		request := events(e)
		request.Tenant = tenant
		if _, err := r.records.WriteEvents(background(t), request); err != nil {
			t.Fatal(err)
		}
		reply := r.checkTenant(t, tenant, anna, "recommendations/web")
		if got := strings.TrimPrefix(reasonOf(t, reply).String(), "REASON_"); got != want {
			t.Errorf("Check() reason for tenant %s = %s, want %s", tenant, got, want)
		}
	}
}
