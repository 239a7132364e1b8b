package recordcmd

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"
	"uuid"

	"google.golang.org/protobuf/types/known/timestamppb"
	"pgregory.net/rapid"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testrapid"
	"github.com/consentd/consentd/internal/test/testtcf"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// These tests use a real replica, because the events recorded for a signal depend on how the
// replica assigns timestamps, detects duplicates and merges linked ids.

const historyPolicy = `
tcf: {vendor: 755, consent: [1, 3, 4], interest: [2, 7]}
channels: {eu: web, us: web}
purposes:
  ads:
    direct_marketing: true
    profiling_for_marketing: true
    gpc: objection
    channels:
      eu: {bases: [consent], terminal_equipment: true, tcf: [1, 3, 4]}
      us: {bases: [legitimate_interest], assessment: a, notice_at_collection: true}
  measurement: {bases: [consent], tcf: [1, 7], expires_after: 180d}
  basic_ads: {bases: [legitimate_interest], tcf: [2], assessment: a, notice_at_collection: true}
  recommendations: {bases: [consent], terminal_equipment: true}
`

const (
	adsEU, adsUS    = "ads/eu", "ads/us"
	measurement     = "measurement"
	basicAds        = "basic_ads"
	recommendations = "recommendations"
)

const (
	withdrawn  = consentv1.EventKind_EVENT_KIND_WITHDRAWN
	refused    = consentv1.EventKind_EVENT_KIND_REFUSED
	objected   = consentv1.EventKind_EVENT_KIND_OBJECTED
	suppressed = consentv1.EventKind_EVENT_KIND_SUPPRESSED
	lifted     = consentv1.EventKind_EVENT_KIND_OBJECTION_LIFTED
)

// site is a test replica configured with historyPolicy.
type site struct {
	ctx         context.Context
	records     consentv1.RecordServiceClient
	permissions consentv1.PermissionServiceClient
	today       time.Time
	visitors    atomic.Int64
}

func newSite(t *testing.T) *site {
	t.Helper()
	addr := clitest.StartServer(t, "--policy", clitest.WriteFile(t, "policy.yaml", historyPolicy))
	conn := clitest.Dial(t, addr)
	return &site{
		ctx: t.Context(), today: testtcf.Day(time.Now()),
		records:     consentv1.NewRecordServiceClient(conn),
		permissions: consentv1.NewPermissionServiceClient(conn),
	}
}

// visitor is a test subject that starts with no recorded events.
type visitor struct {
	*site
	t  rapid.TB
	id string
	// also lists the aliases sent with the visitor's checks.
	also []string
}

func (s *site) newVisitor(t rapid.TB) *visitor {
	return &visitor{site: s, t: t, id: fmt.Sprintf("visitor-%d", s.visitors.Add(1))}
}

// at returns the given hour on the day that was daysAgo days ago.
func (s *site) at(daysAgo, hour int) time.Time {
	return s.today.AddDate(0, 0, -daysAgo).Add(time.Duration(hour) * time.Hour)
}

func (s *site) accept(daysAgo int) *consentv1.Signals {
	return &consentv1.Signals{TcString: testtcf.AcceptAll(s.at(daysAgo, 0)).String()}
}

func (s *site) reject(daysAgo int) *consentv1.Signals {
	return &consentv1.Signals{TcString: testtcf.RejectAll(s.at(daysAgo, 0)).String()}
}

// sends records signals without a timestamp.
func (v *visitor) sends(signals *consentv1.Signals) *consentv1.RecordSignalResponse {
	v.t.Helper()
	return v.record(&consentv1.RecordSignalRequest{Signals: signals})
}

// clicks records signals with an explicit timestamp.
func (v *visitor) clicks(signals *consentv1.Signals, at time.Time) {
	v.t.Helper()
	v.record(&consentv1.RecordSignalRequest{Signals: signals, OccurredAt: timestamppb.New(at)})
}

func (v *visitor) record(r *consentv1.RecordSignalRequest) *consentv1.RecordSignalResponse {
	v.t.Helper()
	r.Subject = v.id
	reply, err := v.records.RecordSignal(v.ctx, r)
	if err != nil {
		v.t.Fatalf("RecordSignal: %v", err)
	}
	return reply
}

func (v *visitor) write(e *consentv1.Event) {
	v.t.Helper()
	e.Subject = v.id
	request := &consentv1.WriteEventsRequest{Events: []*consentv1.Event{e}}
	if _, err := v.records.WriteEvents(v.ctx, request); err != nil {
		v.t.Fatalf("WriteEvents: %v", err)
	}
}

// says writes an event for all permissions directly, rather than through a signal.
func (v *visitor) says(kind consentv1.EventKind, at time.Time) {
	v.t.Helper()
	v.write(&consentv1.Event{Kind: kind, OccurredAt: timestamppb.New(at)})
}

// signsForm records a consent with a unique proof at the current time.
func (v *visitor) signsForm(permission string) {
	v.t.Helper()
	v.write(&consentv1.Event{
		Kind:  consentv1.EventKind_EVENT_KIND_GRANTED,
		Scope: &consentv1.Scope{Permissions: []string{permission}},
		// The server replaces a future time with one that follows all of the id's events.
		OccurredAt: timestamppb.New(time.Now().Add(time.Minute)),
		Evidence: &consentv1.Evidence{
			Method: consentv1.Method_METHOD_WEB_FORM, Source: "account",
			Reference: uuid.New().String(),
		},
	})
}

// linkedID creates a new visitor and links it to v.
func (v *visitor) linkedID() *visitor {
	v.t.Helper()
	other := v.newVisitor(v.t)
	v.write(&consentv1.Event{
		Kind: consentv1.EventKind_EVENT_KIND_LINKED, Linked: []string{other.id},
	})
	return other
}

// cookie creates an unlinked visitor and adds its id as an alias to v's checks.
func (v *visitor) cookie() *visitor {
	other := v.newVisitor(v.t)
	v.also = append(v.also, other.id)
	return other
}

func (v *visitor) answer(permission string, signals *consentv1.Signals) *consentv1.Answer {
	v.t.Helper()
	reply, err := v.permissions.Check(v.ctx, &consentv1.CheckRequest{
		Subject: v.id, Permissions: []string{permission}, Signals: signals, AlsoKnownAs: v.also,
		Consistency: &consentv1.Consistency{
			Requirement: &consentv1.Consistency_FullyConsistent{FullyConsistent: true},
		},
	})
	if err != nil {
		v.t.Fatalf("Check: %v", err)
	}
	return reply.GetResults()[0].GetAnswer()
}

// wantAllowed checks that exactly the given permissions are allowed when no signal is sent.
func (v *visitor) wantAllowed(want ...string) {
	v.t.Helper()
	var got []string
	for _, permission := range []string{adsEU, adsUS, measurement, basicAds, recommendations} {
		if v.answer(permission, nil).GetAllowed() {
			got = append(got, permission)
		}
	}
	if !slices.Equal(got, want) {
		v.t.Errorf("allowed permissions = %v, want %v", got, want)
	}
}

func (v *visitor) wantAllByString() {
	v.t.Helper()
	v.wantAllowed(adsEU, adsUS, measurement, basicAds)
}

func (v *visitor) countEvents() int {
	v.t.Helper()
	reply, err := v.records.ListEvents(v.ctx, &consentv1.ListEventsRequest{
		Subject: v.id, PageSize: 1000,
		Consistency: &consentv1.Consistency{
			Requirement: &consentv1.Consistency_FullyConsistent{FullyConsistent: true},
		},
	})
	if err != nil {
		v.t.Fatalf("ListEvents: %v", err)
	}
	return len(reply.GetEvents())
}

// wantNoGrowth fails the test if step adds events to the history.
func (v *visitor) wantNoGrowth(step func()) {
	v.t.Helper()
	before := v.countEvents()
	step()
	if after := v.countEvents(); after != before {
		v.t.Errorf("history has %d events, want %d (unchanged)", after, before)
	}
}

// wantOneRenewal checks that repeating step adds only the latest copy of its opt-outs.
func (v *visitor) wantOneRenewal(step func()) {
	v.t.Helper()
	step()
	v.wantNoGrowth(step)
}

func runVisitors(t *testing.T, tests map[string]func(*visitor)) {
	t.Helper()
	s := newSite(t)
	for name, test := range tests {
		t.Run(name, func(t *testing.T) { test(s.newVisitor(t)) })
	}
}

func TestLastRefusalDecides(t *testing.T) {
	t.Parallel()
	runVisitors(t, map[string]func(*visitor){
		"reject, accept, reject": func(v *visitor) {
			v.clicks(v.reject(1), v.at(1, 8))
			v.clicks(v.accept(1), v.at(1, 12))
			v.wantAllByString()
			v.clicks(v.reject(1), v.at(1, 18))
			v.wantAllowed()
		},
		"the second refusal has no time": func(v *visitor) {
			v.clicks(v.reject(1), v.at(1, 8))
			v.clicks(v.accept(1), v.at(1, 12))
			v.sends(v.reject(1))
			v.wantAllowed()
			v.wantNoGrowth(func() { v.sends(v.reject(1)) })
		},
		"the dialog keeps the date of its first refusal": func(v *visitor) {
			v.clicks(v.reject(9), v.at(9, 8))
			v.clicks(v.accept(5), v.at(5, 12))
			v.clicks(v.reject(9), v.at(1, 18))
			v.wantAllowed()
		},
		"the refusal has a date alone": func(v *visitor) {
			v.clicks(v.accept(1), v.at(1, 12))
			v.clicks(v.reject(1), v.at(1, 0))
			v.wantAllowed()
		},
		"the refusals are on a linked device": func(v *visitor) {
			device := v.linkedID()
			device.clicks(v.reject(1), v.at(1, 8))
			v.clicks(v.accept(1), v.at(1, 12))
			device.sends(v.reject(1))
			v.wantAllowed()
		},
		"the old tab is on a linked device": func(v *visitor) {
			device := v.linkedID()
			device.clicks(v.accept(1), v.at(1, 8))
			device.clicks(v.reject(1), v.at(1, 9))
			v.clicks(v.accept(1), v.at(1, 10))
			v.wantAllowed()
		},
		"an old tab accepts again": func(v *visitor) {
			v.clicks(v.accept(1), v.at(1, 8))
			v.clicks(v.reject(1), v.at(1, 12))
			v.wantNoGrowth(func() { v.clicks(v.accept(1), v.at(1, 18)) })
			v.wantAllowed()
		},
		"the old tab's first consent had no time": func(v *visitor) {
			v.sends(v.accept(1))
			v.clicks(v.reject(1), v.at(1, 12))
			v.clicks(v.accept(1), v.at(1, 18))
			v.wantAllowed()
		},
		"the time of the click is sent afterwards": func(v *visitor) {
			v.clicks(v.reject(1), v.at(1, 8))
			v.sends(v.accept(1))
			v.wantAllowed()
			v.clicks(v.accept(1), v.at(1, 12))
			v.wantAllByString()
		},
		"a refusal of the device ends a consent without tcf": func(v *visitor) {
			v.signsForm(recommendations)
			v.sends(v.accept(1))
			v.wantAllowed(adsEU, adsUS, measurement, basicAds, recommendations)
			v.clicks(v.reject(0), time.Now())
			v.wantAllowed()
		},
	})
}

func TestLaterStringAllowsAgain(t *testing.T) {
	t.Parallel()
	tests := map[string]func(*visitor){
		"without times": func(v *visitor) {
			v.sends(v.reject(3))
			v.sends(v.accept(2))
			v.wantAllByString()
			v.wantNoGrowth(func() { v.sends(v.accept(2)) })
		},
		"with times": func(v *visitor) {
			v.clicks(v.reject(30), v.at(30, 12))
			v.clicks(v.accept(1), v.at(1, 12))
			v.wantAllByString()
		},
		"with a date for a time": func(v *visitor) {
			v.sends(v.reject(30))
			v.clicks(v.accept(1), v.at(1, 0))
			v.wantAllByString()
		},
		"the strings have times of day": func(v *visitor) {
			reject, accept := testtcf.RejectAll(v.today), testtcf.AcceptAll(v.today)
			reject.At, accept.At = v.at(3, 20), v.at(2, 22)
			v.sends(&consentv1.Signals{TcString: reject.String()})
			v.sends(&consentv1.Signals{TcString: accept.String()})
			v.wantAllByString()
		},
		"the time of the click follows a withdrawal that was reported late": func(v *visitor) {
			v.sends(v.reject(30))
			v.sends(v.accept(2))
			v.says(withdrawn, v.at(10, 12))
			v.clicks(v.accept(2), v.at(2, 12))
			v.wantAllowed(adsEU, measurement)
		},
		"not by a string of the same day": func(v *visitor) {
			v.clicks(v.reject(2), v.at(2, 1))
			v.sends(v.accept(2))
			v.wantAllowed()
		},
		"not by a string of an earlier day": func(v *visitor) {
			v.sends(v.reject(2))
			v.sends(v.accept(3))
			v.wantAllowed()
		},
		"the old refusal returns from a cache": func(v *visitor) {
			v.clicks(v.reject(30), v.at(30, 8))
			v.sends(v.accept(2))
			v.sends(v.reject(30))
			v.wantAllByString()
		},
		"the refusal is older than expires_after": func(v *visitor) {
			v.sends(v.reject(300))
			v.sends(v.accept(2))
			v.wantAllByString()
		},
		"several times": func(v *visitor) {
			for daysAgo := 20; daysAgo > 2; daysAgo -= 2 {
				v.sends(v.reject(daysAgo))
				v.wantAllowed()
				v.sends(v.accept(daysAgo - 1))
				v.wantAllByString()
			}
		},
		"the refusal was on a linked device": func(v *visitor) {
			v.linkedID().sends(v.reject(30))
			v.wantAllowed()
			v.sends(v.accept(2))
			v.wantAllByString()
		},
		"a linked id has withdrawn": func(v *visitor) {
			v.linkedID().says(withdrawn, v.at(40, 12))
			v.sends(v.reject(30))
			v.sends(v.accept(2))
			v.wantAllowed()
		},
		"an objection from elsewhere was lifted": func(v *visitor) {
			v.says(objected, v.at(50, 12))
			v.says(lifted, v.at(40, 12))
			v.sends(v.reject(30))
			v.sends(v.accept(2))
			v.wantAllByString()
		},
	}
	for _, kind := range []consentv1.EventKind{withdrawn, refused, objected} {
		for _, daysAgo := range []int{40, 10} {
			tests[fmt.Sprint(kind, " ", daysAgo, " days ago")] = func(v *visitor) {
				v.says(kind, v.at(daysAgo, 12))
				v.sends(v.reject(30))
				v.sends(v.accept(2))
				v.wantAllowed()
			}
		}
		tests[fmt.Sprint(kind, " is reported late")] = func(v *visitor) {
			v.sends(v.reject(30))
			v.sends(v.accept(2))
			v.says(kind, v.at(10, 12))
			v.wantAllowed()
			v.sends(v.accept(2))
			v.wantAllowed()
		}
		tests[fmt.Sprint(kind, " isn't lifted by a click")] = func(v *visitor) {
			v.says(kind, v.at(40, 12))
			v.sends(v.reject(30))
			v.clicks(v.accept(2), v.at(2, 12))
			v.wantAllowed(adsEU, measurement) // same as any timestamped consent
		}
	}
	for _, kind := range []consentv1.EventKind{withdrawn, objected, suppressed} {
		for name, under := range map[string]func(*visitor) *visitor{
			"the id": func(v *visitor) *visitor { return v },
			"a link": (*visitor).linkedID, "a cookie": (*visitor).cookie,
		} {
			tests[fmt.Sprint("an older ", kind, " becomes known under ", name)] = func(v *visitor) {
				v.sends(v.reject(30))
				v.sends(v.accept(2))
				under(v).says(kind, v.at(40, 12))
				if v.answer(adsEU, nil).GetAllowed() || v.answer(measurement, nil).GetAllowed() {
					v.t.Errorf("ads/eu or measurement is allowed, want the opt-out to override " +
						"the undated consent")
				}
			}
		}
	}
	runVisitors(t, tests)
}

// TestRecordedTCStringExpiry checks that a recorded TC string expires at the same time as the
// same string sent with another visitor's check.
func TestRecordedTCStringExpiry(t *testing.T) {
	t.Parallel()
	wantEndOf := func(v *visitor, signals *consentv1.Signals) {
		for _, permission := range []string{adsEU, measurement} {
			got := v.answer(permission, nil).GetNextChange()
			want := v.newVisitor(v.t).answer(permission, signals).GetNextChange()
			if want == nil || !got.AsTime().Equal(want.AsTime()) {
				v.t.Errorf("Check(%s).NextChange = %v, want %v",
					permission, got.AsTime(), want.AsTime())
			}
		}
	}
	runVisitors(t, map[string]func(*visitor){
		"without a time": func(v *visitor) {
			v.sends(v.accept(2))
			wantEndOf(v, v.accept(2))
		},
		"with a time": func(v *visitor) {
			v.clicks(v.accept(2), v.at(2, 23))
			wantEndOf(v, v.accept(2))
		},
		"after a refusal": func(v *visitor) {
			v.sends(v.reject(100))
			v.sends(v.accept(2))
			wantEndOf(v, v.accept(2))
		},
		"newer strings renew it, and older ones change nothing": func(v *visitor) {
			v.sends(v.reject(100))
			for _, daysAgo := range []int{90, 80, 70, 60, 50, 40, 45} {
				v.sends(v.accept(daysAgo))
			}
			wantEndOf(v, v.accept(40))
		},
	})
}

func TestRecordedObjection(t *testing.T) {
	t.Parallel()
	tests := map[string]func(*visitor){
		"no opt-out in the US": func(v *visitor) {
			v.wantNoGrowth(func() { v.sends(&consentv1.Signals{Gpp: testtcf.MaySell}) })
		},
		"beside a string that accepts": func(v *visitor) {
			both := v.accept(1)
			both.Gpc = true
			v.clicks(both, v.at(1, 12))
			v.wantAllowed(measurement, basicAds)
			v.wantOneRenewal(func() { v.sends(both) })
		},
		"in a section that gpp_sid doesn't name, beside a string that accepts": func(v *visitor) {
			both := v.accept(1)
			both.Gpp, both.GppSid = testtcf.DoNotSell, []int32{7}
			v.clicks(both, v.at(1, 12))
			v.wantAllowed(adsUS, measurement, basicAds) // no consent to ads/eu
		},
		"beside a string that can't be read": func(v *visitor) {
			reply := v.sends(&consentv1.Signals{TcString: "${GDPR_CONSENT}", Gpc: true})
			v.wantAllowed(basicAds)
			if got := reply.GetIgnoredSignals(); !slices.Equal(got, []string{"tc_string"}) {
				v.t.Errorf("IgnoredSignals = %v, want [tc_string]", got)
			}
		},
	}
	for name, objection := range map[string]*consentv1.Signals{
		"gpc": {Gpc: true}, "do not sell": {Gpp: testtcf.DoNotSell, GppSid: []int32{8}},
	} {
		tests[name+" with each page view"] = func(v *visitor) {
			v.sends(objection)
			v.wantAllowed(basicAds)
			v.wantOneRenewal(func() {
				v.sends(objection)
				v.clicks(objection, time.Now())
				v.sends(&consentv1.Signals{Gpc: true, Gpp: testtcf.DoNotSell})
			})
		}
		tests[name+" and later strings"] = func(v *visitor) {
			v.clicks(objection, v.at(40, 12))
			v.sends(v.reject(30))
			v.sends(v.accept(3))
			v.clicks(v.accept(2), v.at(2, 12))
			v.wantAllowed(measurement, basicAds)
		}
		tests[name+" is reported after a later string"] = func(v *visitor) {
			v.clicks(v.accept(2), v.at(2, 12))
			v.clicks(objection, v.at(40, 12))
			v.wantAllowed(measurement, basicAds)
		}
		tests[name+" under a linked id"] = func(v *visitor) {
			v.linkedID().clicks(objection, v.at(40, 12))
			v.clicks(v.accept(2), v.at(2, 12))
			v.wantAllowed(measurement, basicAds)
		}
		tests[name+" under a cookie"] = func(v *visitor) {
			v.cookie().clicks(objection, v.at(40, 12))
			v.clicks(v.accept(2), v.at(2, 12))
			v.wantAllowed(measurement, basicAds)
		}
		tests[name+" again after a linked id has lifted it"] = func(v *visitor) {
			device := v.linkedID()
			device.clicks(objection, v.at(40, 12))
			v.says(lifted, v.at(30, 12))
			device.sends(objection)
			v.wantAllowed(basicAds)
		}
		tests[name+" again after a consent in the account"] = func(v *visitor) {
			v.sends(objection)
			v.signsForm(adsEU)
			v.wantAllowed(adsEU, basicAds)
			v.sends(objection)
			v.wantAllowed(basicAds)
		}
		tests[name+" again after a consent under a changed id"] = func(v *visitor) {
			changed := *v
			changed.id += "\n"
			v.sends(objection)
			changed.signsForm(adsEU)
			v.sends(objection)
			changed.wantAllowed(basicAds)
			v.wantOneRenewal(func() { v.sends(objection) })
		}
		tests[name+" is lifted"] = func(v *visitor) {
			v.clicks(objection, v.at(40, 12))
			v.says(lifted, v.at(30, 12))
			v.clicks(v.accept(2), v.at(2, 12))
			v.wantAllByString()
		}
	}
	runVisitors(t, tests)
}

// TestSignalIsRetried sends each request twice with the same request id, as a client does after a
// lost response.
func TestSignalIsRetried(t *testing.T) {
	t.Parallel()
	v := newSite(t).newVisitor(t)
	var id string
	for _, signals := range []*consentv1.Signals{v.reject(9), v.accept(5), v.reject(0), {Gpc: true}} {
		id = uuid.NewV7().String()
		send := func() { v.record(&consentv1.RecordSignalRequest{Signals: signals, RequestId: id}) }
		send()
		v.wantNoGrowth(send)
	}

	_, err := v.records.RecordSignal(t.Context(), &consentv1.RecordSignalRequest{
		Subject: "somebody-else", Signals: &consentv1.Signals{Gpc: true}, RequestId: id,
	})
	if err == nil || !strings.Contains(err.Error(), "used for a different write") {
		t.Errorf("RecordSignal() with another subject's request id = %v, want a reused request "+
			"id error", err)
	}
}

// TestSignalHistories sends random signals spanning a few days, in random order. If the latest
// choice is a refusal, nothing may be allowed. A TC string must never override a GPC objection.
func TestSignalHistories(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	testrapid.Check(t, func(t *rapid.T) {
		v := s.newVisitor(t)
		var lastRefusal, lastConsent time.Time // latest possible time of each choice
		hasObjected := false

		for range rapid.IntRange(1, 6).Draw(t, "steps") {
			daysAgo := rapid.IntRange(1, 3).Draw(t, "days ago")
			hour := rapid.SampledFrom([]int{0, 6, 12, 18}).Draw(t, "hour, or 0 for none")
			at := s.at(daysAgo, hour)

			var signals *consentv1.Signals
			switch rapid.SampledFrom([]string{"accept", "reject", "gpc"}).Draw(t, "signal") {
			case "accept":
				signals, lastConsent = s.accept(daysAgo), laterOf(lastConsent, at)
			case "reject":
				signals, lastRefusal = s.reject(daysAgo), laterOf(lastRefusal, at)
			default:
				signals, hasObjected = &consentv1.Signals{Gpc: true}, true
			}

			send := func() { v.sends(signals) }
			if hour != 0 {
				send = func() { v.clicks(signals, at) }
			}
			send()
			v.wantOneRenewal(send)
		}

		isRefused := !lastRefusal.IsZero() && !lastConsent.After(lastRefusal)
		for permission, mustDeny := range map[string]bool{
			adsEU: isRefused || hasObjected, adsUS: isRefused || hasObjected,
			measurement: isRefused, basicAds: isRefused,
		} {
			if mustDeny && v.answer(permission, nil).GetAllowed() {
				t.Errorf("Check(%s) = ALLOW, want DENY", permission)
			}
		}
	})
}

func laterOf(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
