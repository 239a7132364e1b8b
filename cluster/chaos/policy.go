package chaos

import (
	"fmt"
	"strings"

	"github.com/consentd/consentd/consent"
)

// The policy that changes is treated as a subject, so that the checkers also check policies. A
// grant puts a version that allows the only subject of a separate tenant, a withdrawal puts a
// version that denies it, and a check asks for this subject.
const (
	PolicySubject = "the policy"
	PolicyTenant  = "changing"
	PolicyHolder  = "holder" // has a grant without confirmation
)

// PolicyVersions is the number of versions before the load begins.
const PolicyVersions = 1

const referenceMark = "# "

// PolicyOf returns the document that a write puts. Each write has a different one.
func PolicyOf(w Write) []byte {
	doubleOptIn := w.Kind == Withdraw
	return fmt.Appendf(
		nil, "%s%s\n"+
			"purposes: {newsletter: {channels: {email: {bases: [consent], double_opt_in: %t}}}}\n",
		referenceMark, w.Reference, doubleOptIn,
	)
}

// PolicyVersionEvent returns a version of the policy as a recorded event, ordered by its number.
func PolicyVersionEvent(
	version int64, document string, revision consent.Revision, stamp consent.Time,
) Event {
	line, _, _ := strings.Cut(document, "\n")
	return Event{
		Reference: strings.TrimPrefix(line, referenceMark), Revision: revision, Stamp: stamp,
		Dated: consent.Time(version),
	}
}
