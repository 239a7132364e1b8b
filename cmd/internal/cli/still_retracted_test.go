package cli

import (
	"strings"
	"testing"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

func TestCommandToResendQuotesIDs(t *testing.T) {
	c := &Context{}
	c.TenantSetting = "shop"
	const flags = "--at 2026-01-10T09:00:00Z --source resent --tenant shop"
	for id, want := range map[string]string{
		"o'neil $x": `'o'\''neil $x' ` + flags,
		"-17":       flags + " -- -17",
	} {
		event := &consentv1.Event{Subject: id, Kind: consentv1.EventKind_EVENT_KIND_SUPPRESSED}
		got := c.commandToResend(event, time.Date(2026, 1, 10, 9, 0, 0, 0, time.UTC))
		if want = "consentd record suppress " + want; got != want {
			t.Errorf("commandToResend(%q) = %s, want %s", id, got, want)
		}
	}
}

func TestCommandToResendReachesTheSameServer(t *testing.T) {
	c := &Context{Addr: "db1:7433"}
	c.Credentials.Token, c.Credentials.files.CA = "my token", "ca.pem"
	event := &consentv1.Event{Subject: "anna", Kind: consentv1.EventKind_EVENT_KIND_SUPPRESSED}

	got := c.commandToResend(event, time.Now())
	const want = " --addr db1:7433 --token-file 'my token' --ca ca.pem"
	if !strings.HasSuffix(got, want) {
		t.Errorf("commandToResend() = %s, want the suffix %s", got, want)
	}
}
