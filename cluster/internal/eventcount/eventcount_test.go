package eventcount

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/privacysignal"
	"github.com/consentd/consentd/internal/test/logtest"
	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
)

// nonzero returns the counts above zero, by kind or cause.
func nonzero(t *testing.T, c *Counter) map[string]float64 {
	t.Helper()
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(c)
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}

	counts := map[string]float64{}
	for _, family := range families {
		for _, series := range family.GetMetric() {
			if n := series.GetCounter().GetValue(); n > 0 {
				counts[series.GetLabel()[0].GetValue()] = n
			}
		}
	}
	return counts
}

// A new kind that may allow fails this test until its cause is decided.
func TestEveryKindThatMayAllowIsClassified(t *testing.T) {
	endsNoOptOut := map[event.Kind]bool{
		event.Granted: true, event.Confirmed: true, event.EvidenceAdded: true,
		event.AttributesSet: true, event.Deliverable: true,
	}
	for kind := range New(slog.Default()).byKind {
		ev := &event.Event{Kind: kind}
		want := ev.MayAllow() && !endsNoOptOut[kind]
		if got := causeOf(ev) == Revocation; got != want {
			t.Errorf("causeOf(%s) == Revocation is %t, want %t", kind, got, want)
		}
	}
}

func TestChangedBannerChoiceIsNotDestructive(t *testing.T) {
	fromString := event.Evidence{Method: event.MethodBanner, Source: privacysignal.SourceTCF}
	for kind, want := range map[event.Kind]Cause{
		event.ObjectionLifted: "", event.Unsuppressed: Revocation, event.Erased: Erasure,
	} {
		if got := causeOf(&event.Event{Kind: kind, Evidence: fromString}); got != want {
			t.Errorf("causeOf(%s from a TC string) = %q, want %q", kind, got, want)
		}
	}
}

func TestOnlyAppliedEventsAreDestructive(t *testing.T) {
	c := New(slog.New(slog.DiscardHandler))
	const unknown = event.Kind(200)
	kinds := []event.Kind{event.Erased, event.Unsuppressed, event.Withdrawn, unknown}
	effects := []event.Effect{event.Applied, event.Unchanged, event.Superseded}
	for _, kind := range kinds {
		for _, effect := range effects {
			c.AddEvent(t.Context(), "shop", &event.Event{Kind: kind}, effect)
		}
	}

	want := map[string]float64{
		"erased": 3, "unsuppressed": 3, "withdrawn": 3, "erasure": 1, "revocation": 1,
	}
	if diff := cmp.Diff(want, nonzero(t, c)); diff != "" {
		t.Errorf("counts (-want +got):\n%s", diff)
	}
}

func TestLogNamesEachCallerAtEachDoubling(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := new(logtest.Recorder)
		c := New(slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelError})))
		job := backend.WithCaller(t.Context(), "job")
		for range 1000 {
			c.AddChange(job, "shop", Erasure)
		}
		c.AddChange(backend.WithCaller(t.Context(), "app"), "shop", Erasure)
		time.Sleep(logPeriod)
		c.AddChange(job, "shop", Erasure)

		for text, want := range map[string]int{
			"caller=job": 11,
			"cause=erasure caller=job tenant=shop count=512": 1,
			"cause=erasure caller=app tenant=shop count=1":   1,
		} {
			if got := len(log.Lines(text)); got != want {
				t.Errorf("got %d lines with %q, want %d; log:\n%s", got, text, want, log)
			}
		}
	})
}
