package recordcmd

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/lib/wording"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// reportMissingProof names the proof flags that a consent lacks, and prints the command that adds
// them. Repeating the grant wouldn't help, because a consent with the same reference is a replay.
func reportMissingProof(c *cli.Context, w *recordWrite) {
	event := w.events[0]
	isSuperseded := slices.Contains(w.reply.GetEffects(), consentv1.Effect_EFFECT_SUPERSEDED)
	if event.GetKind() != consentv1.EventKind_EVENT_KIND_GRANTED || isSuperseded {
		return // adding proof wouldn't revive a superseded consent
	}

	denied, reasons := w.deniedPermissions()
	if len(denied) == 0 {
		return
	}

	needsVersion := slices.Contains(reasons, consentv1.Reason_REASON_NOTICE_OUTDATED)
	flags, missing := proofFlags(event.GetEvidence(), needsVersion)

	var cause string
	switch {
	case len(missing) > 0 && w.flags.dryRun:
		c.Messagef("consentd: incomplete proof: missing %s", strings.Join(missing, ", "))
		return
	case len(missing) > 0:
		cause = "incomplete proof: missing " + strings.Join(missing, ", ")
	case slices.Contains(reasons, consentv1.Reason_REASON_UNPROVEN):
		cause = "repeating a consent can't complete its proof"
	default:
		return
	}

	if tenant := c.NamedTenant(); tenant != "" {
		flags = append(flags, "--tenant "+wording.ShellQuote(tenant))
	}
	c.Messagef("consentd: %s. To add the proof, run (replace any uppercase placeholders):", cause)
	c.Messagef("  consentd record evidence %s %s %s", wording.ShellQuote(event.GetSubject()),
		strings.Join(denied, " "), strings.Join(flags, " "))
}

// deniedPermissions returns the first event's permissions whose decision after the write is DENY or
// unknown, along with the known denial reasons.
func (w *recordWrite) deniedPermissions() (denied []string, reasons []consentv1.Reason) {
	after := map[string]*consentv1.Answer{}
	if subjects := w.reply.GetComparison().GetSubjects(); len(subjects) > 0 {
		for _, answer := range subjects[0].GetAnswers() {
			after[answer.GetPermission()] = answer.GetAfter()
		}
	}

	for _, permission := range w.events[0].GetScope().GetPermissions() {
		if !isAllowed(after[permission]) {
			denied = append(denied, permission)
			reasons = append(reasons, after[permission].GetReason())
		}
	}
	return denied, reasons
}

// proofFlags returns a complete set of proof flags, with placeholders for missing values. It also
// returns the names of the missing flags.
func proofFlags(proof *consentv1.Evidence, needsVersion bool) (flags, missing []string) {
	add := func(name, value, placeholder string) {
		if value == "" {
			missing = append(missing, name)
		}
		flags = append(flags, name+" "+wording.ShellQuote(cmp.Or(value, placeholder)))
	}

	var method string
	if proof.GetMethod() != consentv1.Method_METHOD_UNSPECIFIED {
		method = strings.ToLower(cli.NameOf(proof.GetMethod()))
	}
	add("--method", method, "METHOD")
	add("--source", proof.GetSource(), "SOURCE")

	// A notice hash is accepted in place of a reference.
	if proof.GetReference() != "" || len(proof.GetNoticeHash()) == 0 {
		add("--proof", proof.GetReference(), "REFERENCE")
	}

	if version := proof.GetNoticeVersion(); version != 0 {
		add("--notice-version", strconv.FormatUint(uint64(version), 10), "")
	} else if needsVersion {
		add("--notice-version", "", "VERSION")
	}
	return flags, missing
}
