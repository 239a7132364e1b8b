package event

import "testing"

// TestBlockingKindsNeverAllow checks that no blocking event kind is defined to allow anything or to
// revoke another blocking event. TestDenialNeverAllows covers the behavior of such events.
func TestBlockingKindsNeverAllow(t *testing.T) {
	for kind := range Kind(len(kindRules)) {
		rule := kind.rule()
		if kind.IsDenial() && (rule.allows || rule.endsDenial || rule.by == byNobody) {
			t.Errorf("rule() of blocking kind %s = %+v, want allows and endsDenial false, and by "+
				"!= byNobody", kind, *rule)
		}
	}
}

// TestConfirms checks Method.Confirms with one table row per method and one column per channel
// kind.
func TestConfirms(t *testing.T) {
	kinds := [...]ChannelKind{
		KindEmail, KindSMS, KindPhone, KindMessenger, KindAutocall, KindFax, KindPost, KindPush,
		KindWeb, KindApp, KindNone,
	}
	if len(kinds) != len(KindNames) {
		t.Fatalf("test table covers %d channel kinds, want %d", len(kinds), len(KindNames))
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
					t.Errorf("Confirms(%s) = %t, want %t", kind, got, !got)
				}
			}
		})
	}
}

func TestEveryKindHasAName(t *testing.T) {
	for kind := Granted; int(kind) < len(kindRules); kind++ {
		if kind.String() == "" || kind.String() == "unknown" {
			t.Errorf("Kind(%d).String() = %q, want the kind's name", kind, kind)
		}
	}
	for _, kind := range []Kind{0, Kind(len(kindRules)), 255} {
		if kind.String() != "unknown" {
			t.Errorf("Kind(%d).String() = %q, want \"unknown\"", kind, kind)
		}
	}
}
