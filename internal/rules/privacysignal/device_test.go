package privacysignal

import (
	"testing"

	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/test/testtcf"
	"github.com/consentd/consentd/proto/wire"
)

const devicePurposes = `
purposes:
  recommendations: {bases: [consent], terminal_equipment: true}
  basket: {bases: [consent], terminal_equipment: true, strictly_necessary: true}
  newsletter: {bases: [consent]}
`

// TestDeviceWithoutTCF checks that a TC string can deny, but never allow, device access for a
// purpose without a tcf setting. If the string doesn't deny access, it is reported as ignored.
func TestDeviceWithoutTCF(t *testing.T) {
	const vendor, publisher = "tcf: {vendor: 755, consent: [1]}", "tcf: {publisher: true}"
	accept, reject := testtcf.AcceptAll(answered), testtcf.RejectAll(answered)
	accepts := func(change func(*testtcf.Choice)) wire.Signals {
		choice := accept
		change(&choice)
		return wire.Signals{TCString: choice.String()}
	}
	notVendor := accepts(func(c *testtcf.Choice) { c.Vendors = []int{12} })
	notPublisher := accepts(func(c *testtcf.Choice) { c.PublisherPurposes = []int{2} })

	for _, tt := range []struct {
		name, registration string
		r                  wire.Signals
		want               rules.SignalKind
	}{
		{"accept all", "", wire.Signals{TCString: accept.String()}, rules.SignalNone},
		{"reject all", "", wire.Signals{TCString: reject.String()}, rules.SignalRefused},
		{"all but the device", "", accepts(func(c *testtcf.Choice) { c.Purposes = c.Purposes[1:] }),
			rules.SignalRefused},
		{"only the device", "", accepts(func(c *testtcf.Choice) { c.Purposes = []int{1} }),
			rules.SignalNone},
		{"not asked", "", accepts(func(c *testtcf.Choice) { c.Purposes, c.DeviceNotAsked = nil, true }),
			rules.SignalNone},
		{"rejected years ago", "",
			wire.Signals{TCString: testtcf.RejectAll(answered.AddDate(-2, 0, 0)).String()},
			rules.SignalRefused},
		{"in a GPP string", "", wire.Signals{GPP: reject.InGPP()}, rules.SignalRefused},
		{"only in the GPP string", "", wire.Signals{TCString: accept.String(), GPP: reject.InGPP()},
			rules.SignalRefused},
		{"cut", "", wire.Signals{TCString: reject.String()[:20]}, rules.SignalInvalid},
		{"a GPP string that is cut", "", wire.Signals{GPP: "DBA"}, rules.SignalInvalid},
		{"an opt-out in the US", "", wire.Signals{GPP: "DBABLA~" + usOptOut}, rules.SignalNone},
		{"another vendor", "", notVendor, rules.SignalNone},
		{"the own vendor", vendor, notVendor, rules.SignalRefused},
		{"another publisher", vendor, notPublisher, rules.SignalNone},
		{"the publisher", publisher, notPublisher, rules.SignalRefused},
		{"the publisher, without its segment", publisher, wire.Signals{TCString: reject.String()},
			rules.SignalRefused},
	} {
		t.Run(tt.name, func(t *testing.T) {
			p, a := newPolicy(t, tt.registration+devicePurposes), Decode(&tt.r)
			for name, want := range map[string]rules.SignalKind{
				"recommendations": tt.want, "basket": rules.SignalNone,
				"newsletter": rules.SignalNone,
			} {
				permission := p.Permission(name)
				if got := a.For(p, permission, june2026).Kind; got != want {
					t.Errorf("For(%s).Kind = %d, want %d", name, got, want)
				}
				ignored := a.Ignored(p, permission)
				if (ignored != 0) != (want == rules.SignalNone) {
					t.Errorf("Ignored(%s) with signal kind %d = %q, want nonzero if and only if "+
						"the kind is SignalNone", name, want, ignored)
				}
			}
		})
	}
}
