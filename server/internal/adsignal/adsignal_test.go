package adsignal

import (
	"cmp"
	"slices"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/test/testtcf"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
)

const testPolicy = `
notice: {current: 1, min_material: 1}
tcf: {vendor: 755, consent: [1, 3, 4]}
purposes:
  ads:
    bases: [consent]
    tcf: [1, 3, 4]
    gpc: objection
`

// monday is the day of Anna's first consent string.
var monday = time.Date(2026, time.June, 1, 0, 0, 0, 0, time.UTC)

// visitor is a person whose signals are recorded in memory.
type visitor struct {
	t        *testing.T
	tenant   *policy.Tenant
	recorded []backend.RecordedEvent
	now      consent.Time
}

func newVisitor(t *testing.T) *visitor {
	t.Helper()
	parsed, err := rules.ParsePolicy([]byte(testPolicy))
	if err != nil {
		t.Fatal(err)
	}
	tenant := &policy.Tenant{Name: "shop", Number: 1}
	tenant.Policy, tenant.Names, err = parsed.Bind(1, nil)
	if err != nil {
		t.Fatal(err)
	}
	return &visitor{t: t, tenant: tenant, now: consent.TimeOf(monday.AddDate(0, 0, 7))}
}

// send advances the clock by a minute, records the signals and returns the number of new events,
// apart from the renewals of opt-outs.
func (v *visitor) send(sent *consentv1.Signals) (added int) {
	v.t.Helper()
	v.now += consent.Time(time.Minute.Milliseconds())
	statement, err := Read(&consentv1.RecordSignalRequest{Signals: sent}, v.tenant.Policy, v.now)
	if err != nil {
		v.t.Fatal(err)
	}

	person := backend.PersonEvents{IDs: [][]backend.RecordedEvent{v.recorded}}
	history := NewHistory(v.tenant, person)
	events, err := statement.Events(history)
	if err != nil {
		v.t.Fatal(err)
	}
	for _, e := range events {
		if !history.Contains(&e) {
			index := uint64(len(v.recorded) + 1)
			v.recorded = append(v.recorded,
				backend.RecordedEvent{Event: e.Clamped(v.now), Stamp: v.now, Index: index})
			if e.Replaces == 0 {
				added++
			}
		}
	}

	slices.SortStableFunc(v.recorded, func(a, b backend.RecordedEvent) int {
		return cmp.Compare(a.Event.OccurredAt, b.Event.OccurredAt)
	})
	return added
}

func (v *visitor) isAllowed() bool {
	var events []event.Event
	for i := range v.recorded {
		events = append(events, v.recorded[i].ToFold())
	}

	record := rules.FoldHistory(events, rules.FoldContext{Tenant: 1, Names: v.tenant.Names})
	ads := v.tenant.Policy.Permission("ads")
	return rules.Decide(ads, record, rules.Question{}, v.now).Allowed
}

// TestOrderOfSignals checks the decision after each sequence of signals, and that replaying the
// last signal adds no events.
func TestOrderOfSignals(t *testing.T) {
	type signals = []*consentv1.Signals
	tcString := func(c testtcf.Choice) *consentv1.Signals {
		return &consentv1.Signals{TcString: c.String()}
	}
	accept := tcString(testtcf.AcceptAll(monday))
	acceptLater := tcString(testtcf.AcceptAll(monday.AddDate(0, 0, 2)))
	reject := tcString(testtcf.RejectAll(monday))
	gpc := &consentv1.Signals{Gpc: true}

	for name, tt := range map[string]struct {
		sent    signals
		allowed bool
	}{
		"a consent":                       {signals{accept}, true},
		"a refusal after a consent":       {signals{accept, reject}, false},
		"an old tab after a refusal":      {signals{accept, reject, accept}, false},
		"a consent of a later day":        {signals{reject, acceptLater}, true},
		"an objection after a consent":    {signals{accept, gpc}, false},
		"a later string and an objection": {signals{gpc, acceptLater}, false},
	} {
		t.Run(name, func(t *testing.T) {
			anna := newVisitor(t)
			for _, sent := range tt.sent {
				anna.send(sent)
			}
			if got := anna.isAllowed(); got != tt.allowed {
				t.Errorf("isAllowed() = %t, want %t", got, tt.allowed)
			}
			if added := anna.send(tt.sent[len(tt.sent)-1]); added > 0 {
				t.Errorf("replay added %d events, want 0", added)
			}
		})
	}
}

func TestInvalidStringKeepsObjection(t *testing.T) {
	anna := newVisitor(t)
	request := &consentv1.RecordSignalRequest{Signals: &consentv1.Signals{TcString: "?"}}
	if _, err := Read(request, anna.tenant.Policy, anna.now); err == nil {
		t.Error("Read(invalid TC string) succeeded, want an error")
	}

	request.Signals.Gpc = true
	statement, err := Read(request, anna.tenant.Policy, anna.now)
	if err != nil || statement.Ignored() != wire.SignalTCString {
		t.Fatalf("Read(invalid TC string and GPC) error = %v, want nil with only the string "+
			"ignored", err)
	}
	if anna.send(request.GetSignals()) == 0 {
		t.Error("send(invalid TC string and GPC) added no events, want an objection")
	}
}
