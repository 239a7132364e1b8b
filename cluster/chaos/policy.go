package chaos

import (
	"fmt"
	"strings"

	"github.com/consentd/consentd/consent"
)

// Policy changes are modeled as writes to the pseudo-subject PolicySubject, so that the history
// checkers cover them too. A grant installs a policy in PolicyTenant that allows PolicyHolder, a
// withdrawal installs one that denies it, and a check queries PolicyHolder.
const (
	PolicySubject = "the policy"
	PolicyTenant  = "changing"
	PolicyHolder  = "holder" // PolicyTenant's only subject; has an unconfirmed consent
)

// PolicyVersions is the number of policy versions that exist before the load starts.
const PolicyVersions = 1

const referenceMark = "# "

// PolicyOf returns the policy document for a write. Each write gets a distinct document.
func PolicyOf(w Write) []byte {
	doubleOptIn := w.Kind == Withdraw
	return fmt.Appendf(
		nil, "%s%s\n"+
			"purposes: {newsletter: {channels: {email: {bases: [consent], double_opt_in: %t}}}}\n",
		referenceMark, w.Reference, doubleOptIn,
	)
}

// PolicyVersionEvent converts a policy version to a recorded event, ordered by version number.
func PolicyVersionEvent(
	version int64, document string, revision consent.Revision, stamp consent.Time,
) Event {
	line, _, _ := strings.Cut(document, "\n")
	return Event{
		Reference: strings.TrimPrefix(line, referenceMark),
		Revision:  revision,
		Stamp:     stamp,
		Dated:     consent.Time(version),
	}
}
