package policy_test

import (
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/rules/policy"
)

const forgetAfterPolicy = `
purposes:
  ads: {bases: [consent], expires_after: 6mo, forget_after: 13mo}
  news:
    bases: [consent]
    direct_marketing: true
    expires_after: 30d
    forget_after: 30d
    channels:
      email:
      push: {forget_after: 1y}
      sms: {forget_after: none}
  plain: {bases: [consent]}
`

func TestForgetAfterIsParsed(t *testing.T) {
	p := parsed(t, forgetAfterPolicy)
	for name, days := range map[string]int64{
		"ads": 390, "news/email": 30, "news/push": 365, "news/sms": 0, "plain": 0,
	} {
		if got := p.Permission(name).ForgetAfter; got != days*policy.Day {
			t.Errorf("%s: ForgetAfter = %d ms, want %d days", name, got, days)
		}
	}
}

func TestForgetAfterFaults(t *testing.T) {
	const (
		key      = "forget_after: 30d, "
		expiring = key + "expires_after: 30d, "
		byMail   = "bases: [consent], direct_marketing: true, "
	)
	for _, c := range []struct{ name, settings, want string }{
		{"no duration", "bases: [consent], forget_after: soon", "expected a duration"},
		{"no expiry", key + "bases: [consent]", "never expire"},
		{"shorter than the expiry", key + "bases: [consent], expires_after: 31d", "valid for 31d"},
		{"second basis", expiring + "bases: [consent, vital_interest]", "allowed without consent"},
		{"other basis", key + "bases: [vital_interest]", "allowed without consent"},
		{
			"basis of a channel",
			expiring + byMail + "channels: {sms: , email: {bases: [consent, existing_customer]}}",
			"a/email may be allowed without consent",
		},
		{
			"expiry of a channel", expiring + byMail + "channels: {sms: , email: {expires_after: none}}",
			"a/email never expire",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			faults := faultsOf(t, "purposes:\n  a: {"+c.settings+"}\n")
			if len(faults) != 1 || !strings.Contains(faults[0], c.want) ||
				!strings.Contains(faults[0], "purposes.a.forget_after") {
				t.Errorf("ParsePolicy() errors = %q, want one error for forget_after containing %q",
					faults, c.want)
			}
		})
	}
}

func TestForgetAfterWarnsIfItDeletesNothing(t *testing.T) {
	const settings = "bases: [consent], expires_after: 30d, forget_after: 30d, "
	for key, warns := range map[string]bool{
		"double_opt_in: true": true, "once: true": true, "dormant_after: 9d": true,
		"ask_again_after: 1y": false,
	} {
		warnings := parsed(t, "purposes:\n  a: {"+settings+key+"}\n").Warnings
		got := len(warnings) == 1 && strings.Contains(warnings[0].Message, "never deletes")
		if got != warns {
			t.Errorf("%s: Warnings = %v, want a \"never deletes\" warning: %t",
				key, warnings, warns)
		}
	}
}
