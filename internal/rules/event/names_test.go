package event

import (
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

func TestValidNames(t *testing.T) {
	long := strings.Repeat("a", 64)
	tests := []struct {
		text             string
		name, permission bool
	}{
		{"newsletter", true, true},
		{"crm_storage", true, true},
		{"2.a-b_c", true, true},
		{long, true, true},
		{long + "a", false, false},
		{long + "/" + long, false, true},
		{long + "/" + long + "a", false, false},
		{"newsletter/email", false, true},
		{"newsletter/", false, false},
		{"/email", false, false},
		{"newsletter/email/de", false, false},
		{"", false, false},
		{"Newsletter", false, false},
		{"news letter", false, false},
		{"brände", false, false},
		{"a\x00", false, false},
	}
	for _, test := range tests {
		if err := ValidName(test.text); (err == nil) != test.name {
			t.Errorf("ValidName(%q) = %v, want error: %t", test.text, err, !test.name)
		}
		if err := ValidPermission(test.text); (err == nil) != test.permission {
			t.Errorf("ValidPermission(%q) = %v, want error: %t", test.text, err, !test.permission)
		}
	}
}

func TestNilNamesAreEmpty(t *testing.T) {
	var n *Names
	purpose, channel := n.Parts(1)
	kind, text := n.Name(1)
	if n.Len() != 0 || n.ID(PurposeName, "a") != 0 || purpose != 0 || channel != 0 || kind != 0 ||
		text != "" {
		t.Errorf("a method of a nil *Names returned a nonzero result, want zero values")
	}
	if added, err := n.AddScope(Scope{}); added != nil || err != nil {
		t.Errorf("AddScope(empty scope) = %v, %v, want nil, nil", added, err)
	}
}

func TestNamesGiveAPermissionItsParts(t *testing.T) {
	n, err := (*Names)(nil).AddScope(Scope{
		Purposes: []string{"newsletter"}, Permissions: []string{"newsletter/email", "crm_storage"},
		Channels: []string{"email", "phone"},
	})
	if err != nil {
		t.Fatal(err)
	}
	want := []struct {
		kind             NameKind
		text             string
		purpose, channel string
	}{
		{PermissionName, "newsletter/email", "newsletter", "email"},
		{PurposeName, "newsletter", "", ""},
		{ChannelName, "email", "", ""},
		{PermissionName, "crm_storage", "crm_storage", ""},
		{PurposeName, "crm_storage", "", ""},
		{ChannelName, "phone", "", ""},
	}
	if n.Len() != len(want) {
		t.Fatalf("Names.Len() = %d, want %d", n.Len(), len(want))
	}
	for i, w := range want {
		id := NameID(i + 1)
		if kind, text := n.Name(id); kind != w.kind || text != w.text ||
			n.ID(w.kind, w.text) != id {
			t.Errorf("Name(%d) = %d, %q and ID() = %d, want %d, %q and the same ID",
				id, kind, text, n.ID(w.kind, w.text), w.kind, w.text)
		}
		purpose, channel := n.Parts(id)
		if purpose != n.ID(PurposeName, w.purpose) || channel != n.ID(ChannelName, w.channel) {
			t.Errorf("Parts(%q) = %d, %d, want the IDs of %q and %q",
				w.text, purpose, channel, w.purpose, w.channel)
		}
	}
}

// TestNamesAreImmutable compares Names with a plain slice, and checks that adding names leaves
// every earlier Names value unchanged.
func TestNamesAreImmutable(t *testing.T) {
	const texts = 2000
	type key struct {
		kind NameKind
		text string
	}
	type state struct {
		names *Names
		want  []key
		has   [ChannelName + 1][texts]bool
	}
	testrapid.Check(t, func(t *rapid.T) {
		var states []state
		now := state{}
		for range rapid.IntRange(1, 8).Draw(t, "steps") {
			if len(states) > 0 && rapid.IntRange(0, 4).Draw(t, "branch") == 0 {
				now = states[rapid.IntRange(0, len(states)-1).Draw(t, "state")]
			}
			kind := NameKind(rapid.IntRange(int(PurposeName), int(ChannelName)).Draw(t, "kind"))
			many := rapid.SampledFrom([]int{1, 2, chunkNames - 1, chunkNames}).Draw(t, "many")
			first, step := rapid.IntRange(0, texts-1).Draw(t, "first"), rapid.IntRange(1, 99).
				Draw(t, "step")
			scope := Scope{}
			now.want = slices.Clip(now.want)
			for i := range many {
				number := (first + i*step) % texts
				text := strconv.Itoa(number)
				if kind == PurposeName {
					scope.Purposes = append(scope.Purposes, text)
				} else {
					scope.Channels = append(scope.Channels, text)
				}
				if !now.has[kind][number] {
					now.has[kind][number] = true
					now.want = append(now.want, key{kind, text})
				}
			}
			names, err := now.names.AddScope(scope)
			if err != nil {
				t.Fatal(err)
			}
			now.names = names
			states = append(states, now)
		}
		for _, s := range states {
			if s.names.Len() != len(s.want) {
				t.Fatalf("Names.Len() = %d, want %d", s.names.Len(), len(s.want))
			}
			for i, want := range s.want {
				kind, text := s.names.Name(NameID(i + 1))
				if (key{kind, text}) != want || s.names.ID(kind, text) != NameID(i+1) {
					t.Fatalf("Name(%d) = %d, %q, want %v and a matching ID()",
						i+1, kind, text, want)
				}
			}
		}
	})
}

// almostAllNames returns a Names table with exactly one free ID.
var almostAllNames = sync.OnceValues(func() (*Names, error) {
	scope := Scope{Purposes: make([]string, maxNameID-1)}
	for i := range scope.Purposes {
		scope.Purposes[i] = "p" + strconv.Itoa(i)
	}
	return (*Names)(nil).AddScope(scope)
})

func TestNamesRunOut(t *testing.T) {
	almost, err := almostAllNames()
	if err != nil {
		t.Fatal(err)
	}
	// A permission with a new purpose needs two IDs, but only one is free.
	same, err := almost.Add(PermissionName, "new")
	if !errors.Is(err, consent.ErrTooManyNames) || same != almost || almost.Len() != maxNameID-1 {
		t.Fatalf("Add() beyond the limit = %v with %d names, want ErrTooManyNames and an "+
			"unchanged table", err, almost.Len())
	}
	full, err := almost.Add(PermissionName, "p1")
	if err != nil || full.Len() != maxNameID {
		t.Fatalf("Add() with one free ID = %v, want nil and a full table", err)
	}
	if purpose, _ := full.Parts(maxNameID); purpose != full.ID(PurposeName, "p1") {
		t.Errorf("Parts(maxNameID) purpose = %d, want the ID of p1", purpose)
	}
	if _, err = full.Add(ChannelName, "email"); !errors.Is(err, consent.ErrTooManyNames) {
		t.Errorf("Add(new name) on a full table = %v, want ErrTooManyNames", err)
	}
	if again, err := full.Add(PurposeName, "p7"); err != nil || again != full {
		t.Errorf("Add(existing name) on a full table = %v, want nil and the same table", err)
	}
}
