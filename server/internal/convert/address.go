package convert

import (
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/server/internal/rpcerror"
)

// Ids are stored as pseudonyms, but evidence is stored as text, and some of it outlives an erasure.
// So the evidence must not contain the person's email address. Other ids may appear there: a number
// such as 1001 identifies nobody outside the caller's database, and can't be told from a form's.

// removedAddress replaces an address. It is no longer than any address, so the text stays valid.
const removedAddress = "***"

// checkAddress rejects an event that needs its exact evidence, if that has the subject's address.
func checkAddress(e *event.SubjectEvent) error {
	if !needsExactEvidence(&e.Event) {
		return nil
	}

	const problem = "contains the person's email address, which would outlive their erasure: "
	switch evidence := &e.Event.Evidence; {
	case addressesIn(evidence.Reference, e) != nil:
		return rpcerror.Invalid("evidence.reference",
			problem+"use the id of the stored submission, such as forms/8812")
	case addressesIn(evidence.Source, e) != nil:
		return rpcerror.Invalid("evidence.source",
			problem+"name the form or the system, such as settings")
	default:
		return nil
	}
}

// needsExactEvidence reports whether changing the event's evidence could undo an opt-out. A replay
// of an event that is stored with the address would then count as new.
func needsExactEvidence(e *event.Event) bool {
	switch e.Kind {
	case event.Granted, event.Confirmed, event.EvidenceAdded:
		return !e.IsDenial()
	default:
		return e.Kind.Lifts()
	}
}

// removeAddress removes the addresses of an event's ids from its texts.
func removeAddress(e *event.SubjectEvent) {
	// An invalid consent cancels the consents with its reference. A changed reference would match
	// none of them, whereas a missing one matches all.
	evidence, retraction := &e.Event.Evidence, &e.Event.Retraction
	if e.Event.Kind == event.Granted && addressesIn(evidence.Reference, e) != nil {
		evidence.Reference = ""
	}

	for _, text := range [...]*string{&evidence.Reference, &evidence.Source, &retraction.Reason} {
		for _, address := range addressesIn(*text, e) {
			anyCase := regexp.MustCompile("(?i)" + regexp.QuoteMeta(address))
			*text = anyCase.ReplaceAllLiteralString(*text, removedAddress)
		}
	}
}

// addressesIn returns the spellings in which a text has the email addresses among an event's ids,
// in lowercase. They may be URL-encoded, as in the unsubscribe link that serves as a proof.
func addressesIn(text string, e *event.SubjectEvent) (found []string) {
	if !strings.Contains(text, "@") && !strings.Contains(text, "%40") {
		return nil
	}
	text = strings.ToLower(text)

	for _, id := range append(slices.Clip(e.Linked), e.Subject) {
		for _, form := range append(subjectid.OtherForms(id, false), strings.TrimSpace(id)) {
			if name, domain, _ := strings.Cut(form, "@"); name == "" || domain == "" {
				continue
			}

			encodedAt := strings.ReplaceAll(form, "@", "%40")
			for _, spelling := range [...]string{form, encodedAt, url.QueryEscape(form)} {
				if spelling = strings.ToLower(spelling); strings.Contains(text, spelling) {
					found = append(found, spelling)
				}
			}
		}
	}
	return found
}
