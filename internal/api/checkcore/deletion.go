package checkcore

import (
	"strings"

	"github.com/consentd/consentd/consent/subjectid"
)

// The limits of CheckDeletion.
const (
	MaxDeletionIDs     = 10_000 // subjects and aliases per call
	MaxDeletionAliases = 1000   // per owner
)

// IsNobody reports whether an id is empty or a placeholder such as "undefined". Unlike other
// invalid ids, it can't be the damaged id of a person.
func IsNobody(id string) bool {
	id = subjectid.Restored(id)
	return strings.TrimSpace(id) == "" || subjectid.Placeholder(id) != ""
}
