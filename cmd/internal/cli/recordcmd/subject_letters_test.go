package recordcmd_test

import (
	"html"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/clitest"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// TestExportNamesEachKind exports a person whose data was used after each kind of blocking event.
// The event has only a day, so the letter shows no time. A new kind fails until it has a case.
func TestExportNamesEachKind(t *testing.T) {
	t.Parallel()
	addr := clitest.StartShop(t)
	cases := map[event.Kind]struct{ args, en, de string }{
		event.Refused:       {"refuse newsletter/email", "allowed. You refused", "abgelehnt (10."},
		event.Withdrawn:     {"withdraw --all", "allowed. You opted out", "widerrufen: alles (10."},
		event.Objected:      {"object --all", "allowed. You objected", "widersprochen (10."},
		event.Suppressed:    {"suppress", "allowed. You were put on", "Werbung möchten (10."},
		event.Restricted:    {"restrict", "was restricted (10 March", "eingeschränkt (10."},
		event.Erased:        {"erase", "was erased (10 March", "gelöscht (10."},
		event.Undeliverable: {"undeliverable channels=email", "be delivered", "unzustellbar"},
		event.Invalidated:   {"invalidate --all", "were canceled", "wurden aufgehoben"},
	}

	for number := range consentv1.EventKind_name {
		kind := event.Kind(number)
		if !kind.IsDenial() {
			continue
		}
		tt, found := cases[kind]
		if !found {
			t.Fatalf("no case for the blocking event %s", kind)
		}

		id := kind.String() + "@example.com"
		clitest.Must(t, addr, "record", "grant", id, "newsletter/email", "--at", "2026-03-01",
			"--method", "web_form", "--source", "checkout", "--proof", "forms/1",
			"--notice-version", "3")
		verb, scope, _ := strings.Cut(tt.args, " ")
		clitest.Must(t, addr, strings.Fields("record "+verb+" "+id+" --at 2026-03-10 "+scope)...)
		clitest.Must(t, addr, "record", "use", id, "newsletter/email", "--at", "2026-03-15")

		for language, want := range map[string]string{"en": tt.en, "de": tt.de} {
			got := clitest.Ask(t, addr, "subject", "export", id, "--language", language)
			letter := html.UnescapeString(got.Stdout)
			if !strings.Contains(letter, want) || strings.Contains(letter, "März 2026, 23:59") ||
				strings.Contains(letter, "March 2026, 23:59") {
				t.Errorf("letter after %s lacks %q, or has a time for the day:\n%s",
					kind, want, letter)
			}

			for _, claim := range []string{"opted out", "opt-out", "abgemeldet", "invalid<"} {
				if kind != event.Withdrawn && strings.Contains(letter+got.Stderr, claim) {
					t.Errorf("export after %s says %q:\n%s%s", kind, claim, got.Stderr, letter)
				}
			}
		}
	}
}

// TestLinkedIDsAfterMove checks that an export and an erasure warn until they have every linked id.
func TestLinkedIDsAfterMove(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	ids := []string{"new@example.com", "old@example.com", "+491711234567", "K-1001"}
	clitest.Must(t, addr, append([]string{"record", "link"}, ids[1:]...)...)
	clitest.Must(t, addr, "record", "link", ids[1], ids[0])

	for n := 1; n <= len(ids); n++ {
		isPartial := n < len(ids)
		export := []string{"subject", "export", ids[0]}
		for _, id := range ids[1:n] {
			export = append(export, "--also", id)
		}
		got := clitest.Ask(t, addr, export...)
		if strings.Contains(got.Stderr, "may have other linked ids") != isPartial {
			t.Errorf("subject export of %d ids = %q, want a warning: %t", n, got.Stderr, isPartial)
		}

		got = clitest.Ask(t, addr, append([]string{"record", "erase", "--dry-run"}, ids[:n]...)...)
		if strings.Contains(got.Stderr, "To erase their data") != isPartial {
			t.Errorf("record erase of %d ids = %q, want a warning: %t", n, got.Stderr, isPartial)
		}
	}
}
