package consent

import "testing"

// TestBlockingKindsNeverAllow: a kind that can only deny neither allows anything nor ends another
// denial. TestDenialNeverAllows tests what its events do.
func TestBlockingKindsNeverAllow(t *testing.T) {
	for kind := range EventKind(len(kinds)) {
		rule := kind.rule()
		if kind.IsDenial() && (rule.allows || rule.endsDenial || rule.by == byNobody) {
			t.Errorf("%s is a denial, and has the rules of other events: %+v", kind, *rule)
		}
	}
}

// TestConfirms has a row for each method, and a column for each kind of channel.
func TestConfirms(t *testing.T) {
	kinds := [...]Kind{
		KindEmail, KindSMS, KindPhone, KindMessenger, KindAutocall, KindFax, KindPost, KindPush,
		KindWeb, KindApp, KindNone,
	}
	if len(kinds) != len(kindNames) {
		t.Fatalf("%d of %d kinds", len(kinds), len(kindNames))
	}
	for _, tt := range []struct {
		name   string
		method Method
		want   string // y or - for each kind
	}{
		{"unknown", MethodUnknown, "y------yyyy"},
		{"a web form", MethodWebForm, "y------yyyy"},
		{"an app", MethodApp, "y------yyyy"},
		{"a banner", MethodBanner, "y------yyyy"},
		{"an e-mail", MethodEmail, "y------yyyy"},
		{"a text message", MethodSMS, "-yyyy--yyyy"},
		{"a call", MethodPhone, "-yyyyy-yyyy"},
		{"paper", MethodPaper, "yyyyyyyyyyy"},
		{"in person", MethodInPerson, "yyyyyyyyyyy"},
		{"a pre-ticked box", MethodPreTicked, "-----------"},
		{"silence", MethodImplied, "-----------"},
		{"a bought list", MethodBoughtList, "-----------"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			for i, kind := range kinds {
				if got := tt.method.Confirms(kind); got != (tt.want[i] == 'y') {
					t.Errorf("%s: %t", kind, got)
				}
			}
		})
	}
}
