package convert

import (
	"encoding/hex"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/server/internal/rpcerror"
)

// Ids are stored as pseudonyms, but evidence is stored as text, and some of it outlives an erasure.
// So the evidence must not contain the person's email address, and that of a blocking event not
// their phone number either. Other ids may appear there: a number such as 1001 identifies nobody
// outside the caller's database, and can't be told from a form's.

// removedAddress replaces an address. It is no longer than any address, so the text stays valid.
const removedAddress = "***"

// checkAddress rejects an event that needs its exact evidence, if that has the subject's address.
func checkAddress(e *event.SubjectEvent) error {
	if !needsExactEvidence(&e.Event) {
		return nil
	}

	const problem = "contains the person's email address, which would outlive their erasure: "
	switch evidence := &e.Event.Evidence; {
	case hasAddress(evidence.Reference, e):
		return rpcerror.Invalid("evidence.reference",
			problem+"use the id of the stored submission, such as forms/8812")
	case hasAddress(evidence.Source, e):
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
	if e.Event.Kind == event.Granted && hasAddress(evidence.Reference, e) {
		evidence.Reference = ""
	}

	for _, text := range [...]*string{&evidence.Reference, &evidence.Source, &retraction.Reason} {
		*text = withoutAddresses(*text, e)
	}
}

func hasAddress(text string, e *event.SubjectEvent) bool {
	return withoutAddresses(text, e) != text
}

// withoutAddresses replaces the email addresses among an event's ids in a text. In a blocking
// event, it also replaces a subject that starts like a phone number.
func withoutAddresses(text string, e *event.SubjectEvent) string {
	isPhone := strings.HasPrefix(e.Subject, "+") && len(e.Subject) >= len(removedAddress)
	if isPhone && event.IsBlocking(&e.Event) && !needsExactEvidence(&e.Event) {
		text = withoutAddress(text, e.Subject)
	}
	if !strings.ContainsAny(text, "@%") {
		return text
	}

	for _, id := range append(slices.Clip(e.Linked), e.Subject) {
		for _, form := range append(subjectid.OtherForms(id, false), strings.TrimSpace(id)) {
			if name, domain, _ := strings.Cut(form, "@"); name != "" && domain != "" {
				text = withoutAddress(text, form)
			}
		}
	}
	return text
}

// withoutAddress replaces an address in any case. Any of its characters may be URL-encoded, as in
// the unsubscribe link that serves as a proof.
func withoutAddress(text, address string) string {
	plain, offsets := unescape(text)
	address, _ = unescape(address) // it may contain a percent sign itself

	for end := len(plain); end >= len(address); end-- {
		start := end - len(address)
		if !strings.EqualFold(plain[start:end], address) {
			continue
		}

		// The address an@example.com isn't in jan@example.com, but +4930123 is in tel+4930123.
		previous, _ := utf8.DecodeLastRuneInString(plain[:start])
		next, _ := utf8.DecodeRuneInString(plain[end:])
		replaced := text[:offsets[start]] + removedAddress + text[offsets[end]:]
		beginsHere := !isAlphanumeric(previous) || !strings.Contains(address, "@")
		if beginsHere && !isAlphanumeric(next) && utf8.ValidString(replaced) {
			text, end = replaced, start+1
		}
	}
	return text
}

func isAlphanumeric(r rune) bool { return unicode.IsLetter(r) || unicode.IsDigit(r) }

// escapedByte matches a byte that is URL-encoded once or, as in a redirect's target, several times.
var escapedByte = regexp.MustCompile(`^%(?:25)*([[:xdigit:]]{2})`)

// unescape decodes the URL-encoded bytes of a text, and keeps all others. offsets has the position
// in text of each byte of the result, and of its end.
func unescape(text string) (plain string, offsets []int) {
	var decoded []byte
	for i := 0; i < len(text); {
		offsets = append(offsets, i)
		if match := escapedByte.FindStringSubmatch(text[i:]); match != nil {
			decoded, _ = hex.AppendDecode(decoded, []byte(match[1])) // the digits are valid
			i += len(match[0])
		} else {
			decoded = append(decoded, text[i])
			i++
		}
	}
	return string(decoded), append(offsets, len(text))
}
