package server

import (
	"slices"
	"strings"
	"testing"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
)

// TestIgnoredSignals checks that each answer lists the signals that its permission isn't configured
// for. The server counts every occurrence and logs only the first.
func TestIgnoredSignals(t *testing.T) {
	r := newRig(t)
	const phone = "newsletter/phone"
	permissions := []string{web, phone}
	sent := &consentv1.Signals{TcString: agreed, Gpc: true}

	checked := must[*consentv1.CheckResponse](t)(r.permissions.Check(background(t),
		&consentv1.CheckRequest{Subject: anna, Permissions: permissions, Signals: sent}))
	batch := must[*consentv1.BatchCheckResponse](t)(r.permissions.BatchCheck(background(t),
		&consentv1.BatchCheckRequest{
			Permissions: permissions,
			Questions:   []*consentv1.CheckQuestion{{Subject: anna, Signals: sent}},
		}))
	explained := must[*consentv1.ExplainResponse](t)(r.permissions.Explain(background(t),
		&consentv1.ExplainRequest{Subject: anna, Permissions: permissions, Signals: sent}))

	for i, want := range [][]string{nil, {"tc_string", "gpc"}} {
		for call, answer := range map[string]*consentv1.Answer{
			"Check":      checked.GetResults()[i].GetAnswer(),
			"BatchCheck": batch.GetItems()[0].GetResults()[i].GetAnswer(),
			"Explain":    explained.GetExplanations()[i].GetAnswer(),
		} {
			if got := answer.GetIgnoredSignals(); !slices.Equal(got, want) {
				t.Errorf("%s(%s) ignored signals = %v, want %v", call, permissions[i], got, want)
			}
		}
	}
	if considered := checked.GetConsidered(); !considered.GetTcString() || !considered.GetGpc() {
		t.Errorf("Considered = %v, want tc_string and gpc set, as the clients require",
			considered)
	}

	metrics := r.metrics(t)
	for _, signal := range []string{"tc_string", "gpc"} {
		line := `consentd_ignored_signals_total{permission="` + phone + `",signal="` + signal +
			`",tenant="default"} 2` // Explain calls aren't counted
		if !strings.Contains(metrics, line) {
			t.Errorf("metrics don't contain %q", line)
		}
		if n := strings.Count(r.log.String(), "permission="+phone+" signal="+signal); n != 1 {
			t.Errorf("got %d log lines about %s, want 1:\n%s", n, signal, r.log)
		}
	}
}

// TestHiddenDeviceIsSkipped checks that an all-zero device id is ignored as an alias. It doesn't
// fail the check, opt-outs recorded under it have no effect, and the other aliases still apply.
func TestHiddenDeviceIsSkipped(t *testing.T) {
	const zeros = "00000000-0000-0000-0000-000000000000"
	const md5OfZeros = "9F89C84A559F573636A47FF8DAED0D33"
	const withdrawn = consentv1.EventKind_EVENT_KIND_WITHDRAWN
	r := newRig(t)
	r.write(t, grant(anna, web), eventOf(zeros, withdrawn), eventOf(cookie, withdrawn))

	for call, check := range everyCheck(t, r) {
		ask := func(subject string, further ...string) personAnswer {
			return check(&consentv1.CheckRequest{
				Subject: subject, Permissions: []string{web}, AlsoKnownAs: further,
			})
		}
		got := ask(anna, zeros, "idfa:"+zeros, strings.Repeat("0", 32), md5OfZeros)
		if got.reason != consentv1.Reason_REASON_CONSENT || got.considered.GetAlsoKnownAs() != 4 {
			t.Errorf("%s() with all-zero aliases = %+v, want CONSENT with 4 aliases considered",
				call, got)
		}
		if got := ask(anna, zeros, cookie); got.reason != consentv1.Reason_REASON_WITHDRAWN {
			t.Errorf("%s() with an all-zero alias and an opted-out cookie = %+v, want WITHDRAWN",
				call, got)
		}
		if ask(zeros).err == nil || ask(anna, zeros, "0").err == nil {
			t.Errorf("%s() with an all-zero subject or the alias \"0\" succeeded, want an error",
				call)
		}
	}

	reply := must[*consentv1.ExplainResponse](t)(r.permissions.Explain(background(t),
		&consentv1.ExplainRequest{
			Subject: anna, Permissions: []string{web}, AlsoKnownAs: []string{zeros, cookie},
		}))
	if got := reply.GetExplanations()[0].GetDeniedBy(); !slices.Equal(got, []string{cookie}) {
		t.Errorf("DeniedBy = %v, want [%s]", got, cookie)
	}
}

// TestResponsesIncludeStalenessBound checks that responses include the staleness bound. It uses an
// answer with next_change, for which the bound can't be derived from cache_for.
func TestResponsesIncludeStalenessBound(t *testing.T) {
	r := newRig(t)
	r.write(t, grant(anna, web))
	permissions := []string{web}

	stream, err := r.permissions.CheckSegment(background(t))
	if err != nil {
		t.Fatal(err)
	}
	for _, message := range []*consentv1.CheckSegmentRequest{
		{Message: &consentv1.CheckSegmentRequest_Segment{
			Segment: &consentv1.Segment{Permission: web},
		}},
		{Message: &consentv1.CheckSegmentRequest_Subjects{
			Subjects: &consentv1.SubjectList{Ids: []string{anna}},
		}},
	} {
		if err := stream.Send(message); err != nil {
			t.Fatal(err)
		}
	}

	type bounded interface{ GetStalenessBoundMs() uint32 }
	for _, reply := range []bounded{
		r.check(t, anna, web),
		must[*consentv1.CheckSegmentResponse](t)(stream.Recv()),
		must[*consentv1.BatchCheckResponse](t)(r.permissions.BatchCheck(background(t),
			&consentv1.BatchCheckRequest{
				Permissions: permissions, Questions: []*consentv1.CheckQuestion{{Subject: anna}},
			})),
		must[*consentv1.ExplainResponse](t)(r.permissions.Explain(background(t),
			&consentv1.ExplainRequest{Subject: anna, Permissions: permissions})),
	} {
		if got := wire.FromMillis(reply.GetStalenessBoundMs()); got != time.Hour {
			t.Errorf("%T staleness bound = %v, want 1h", reply, got)
		}
	}
}
