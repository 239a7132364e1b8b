package privacysignal

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/test/testrapid"
	"github.com/consentd/consentd/proto/wire"
	"pgregory.net/rapid"
)

// TestSignalsAndHistories combines random TC strings with random histories whose events are close
// to the strings' timestamp. No string may turn a recorded opt-out into ALLOW.
func TestSignalsAndHistories(t *testing.T) {
	parsed, err := rules.ParsePolicy([]byte(adPolicy))
	if err != nil {
		t.Fatal(err)
	}
	p, names, err := parsed.Bind(1, nil)
	if err != nil {
		t.Fatal(err)
	}
	texts := vectors(t)
	texts["none"] = ""
	kinds := append(slices.Repeat([]string{"N1"}, len(texts)), slices.Sorted(maps.Keys(texts))...)
	c := rules.FoldContext{Tenant: 1, Names: names, Index: 1, Rules: version.NewestRules}
	allowed := 0
	check := func(t *rapid.T) {
		r := wire.Signals{GPC: oneIn(t, 4, "GPC")}
		r.TCString = drawString(t, texts[rapid.SampledFrom(kinds).Draw(t, "string")])
		if in := rapid.SampledFrom(kinds).Draw(t, "string in GPP"); oneIn(t, 3, "GPP") {
			us := rapid.SampledFrom([]string{usNothing, usOptOut, "x"}).Draw(t, "US section")
			r.GPP = "DBACMMA~" + drawString(t, texts[in]) + "~" + us
		}
		r.GPPSID = rapid.SliceOfN(rapid.SampledFrom([]int32{-1, 0, 2, 7}), 0, 2).Draw(t, "sections")
		one := &p.Permissions[rapid.IntRange(0, len(p.Permissions)-1).Draw(t, "permission")]
		history := drawHistory(t, one.Name)
		now := answered.AddDate(0, 0, rapid.IntRange(-2, 500).Draw(t, "today"))

		a, record := Decode(&r), rules.FoldHistory(history, c)
		signal := a.For(p, one, now)
		with := rules.Decide(one, record, rules.Question{Signal: signal}, consent.TimeOf(now))
		without := rules.Decide(one, record, rules.Question{}, consent.TimeOf(now))
		switch {
		case one.TCF == 0 && !one.HonoursGPC && with != without:
			t.Fatalf("Decide(%s) with an irrelevant signal = %+v, want %+v",
				one.Name, with, without)
		case r.GPC && one.HonoursGPC && with.Allowed:
			t.Fatalf("Decide(%s) with Global Privacy Control = ALLOW, want DENY", one.Name)
		case !with.Allowed || without.Allowed:
			return
		}
		allowed++
		for _, e := range history {
			if e.IsDenial() {
				t.Fatalf("Decide() with signal %+v = ALLOW, want DENY because of the blocking "+
					"event %+v", signal, e)
			}
		}
		if a.tc.Valid(now) != nil || !a.tc.VendorConsent(p.TCF.Vendor) {
			t.Fatalf("Decide(%s) with signals %+v = ALLOW, want DENY without valid vendor consent",
				one.Name, r)
		}
	}
	testrapid.Check(t, func(t *rapid.T) {
		for range 100 { // ALLOW is rare, and separate Check calls may share a seed
			check(t)
		}
	})
	if allowed == 0 {
		t.Error("no generated string resulted in ALLOW, want at least one")
	}
}

// oneIn returns true about one time in n.
func oneIn(t *rapid.T, n int, label string) bool { return rapid.IntRange(1, n).Draw(t, label) == n }

// drawString returns text unchanged, with one bit flipped, or truncated.
func drawString(t *rapid.T, text string) string {
	if text == "" {
		return text
	}
	switch rapid.IntRange(0, 7).Draw(t, "change") {
	case 0:
		const fixedBits = 213
		return flip(text, rapid.IntRange(0, fixedBits-1).Draw(t, "bit"))
	case 1:
		return text[:rapid.IntRange(0, len(text)-1).Draw(t, "length")]
	default:
		return text
	}
}

func drawHistory(t *rapid.T, permission string) (history []event.Event) {
	const day = consent.Time(24 * time.Hour / time.Millisecond)
	for range rapid.IntRange(0, 3).Draw(t, "events") {
		e := event.Event{
			Kind: rapid.SampledFrom([]event.Kind{
				event.Granted, event.Requested, event.Withdrawn, event.Refused,
				event.Objected, event.Suppressed, event.Erased,
			}).Draw(t, "kind"),
			OccurredAt: consent.TimeOf(answered) +
				consent.Time(rapid.Int64Range(-3, 3).Draw(t, "day"))*day,
		}
		if e.Kind != event.Suppressed && e.Kind != event.Erased {
			e.Scope.Permissions = []string{permission}
		}
		history = append(history, e)
	}
	return history
}
