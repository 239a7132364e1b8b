package consent

import "github.com/consentd/consentd/consent/subjectid"

// CheckableSubject is a stricter Normalize for checks. It also rejects ids that don't
// identify a single person's record, such as "undefined", "user-null", or an address with
// surrounding text. fault describes the problem and its fix, and is empty for a valid id. Writes
// accept all of these ids, so that no opt-out is lost.
func CheckableSubject(id string, keepCase bool) (form, fault string) {
	return subjectid.Checkable(id, keepCase)
}
