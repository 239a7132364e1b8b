package servecmd

import (
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// reasonsWithoutAlert explains why no alert on failed opt-outs selects an error reason.
var reasonsWithoutAlert = map[string]string{
	"ERROR_REASON_UNSPECIFIED": "no error has it",
	"BACKUP_UNUSABLE":          "only restores return it",
	"ALLOWS_OPTED_OUT":         "only policy changes return it",
	"ETAG_MISMATCH":            "only policy changes return it",
	"INVALID_POLICY":           "only policy changes return it",
	"MEMBERSHIP":               "only membership changes return it",
	"NO_EFFECT":                "a form has it only once its opt-outs are recorded",
	"PAST_UNKNOWN":             "only explanations of the past return it",
	"SLOW_READER":              "only change streams return it",
	"UNKNOWN_MEMBER":           "only membership changes return it",
	"UNKNOWN_PATH":             "the server can't tell whether the request was a write",
	"UNKNOWN_SERVICE":          "only health checks return it",
	"UNKNOWN_VERSION":          "only reads of a policy return it",
}

func TestEveryReasonOfAFailedOptOutAlerts(t *testing.T) {
	t.Parallel()
	selector := regexp.MustCompile(`job:consentd_opt_outs_failed:increase5m\{reason=~?"([^"]*)"`)
	var alerted []string
	for _, rule := range readAlerts(t) {
		if match := selector.FindStringSubmatch(rule.Expr); match != nil && rule.Alert != "" {
			alerted = append(alerted, strings.Split(match[1], "|")...)
		}
	}

	labels := slices.AppendSeq([]string{"OTHER"}, maps.Keys(consentv1.ErrorReason_value))
	for _, reason := range labels {
		isAlerted := slices.Contains(alerted, reason)
		isExempt := reasonsWithoutAlert[reason] != ""
		if isAlerted == isExempt {
			t.Errorf("%s: alerted = %t and exempt = %t, want it either in alerts.yml or in "+
				"reasonsWithoutAlert", reason, isAlerted, isExempt)
		}
	}
}
