package consent

import "github.com/consentd/consentd/consent/subjectid"

// SubjectType distinguishes businesses from consumers, as the law on phone marketing does. The zero
// value means a consumer. The values match the proto enum.
type SubjectType uint8

// The subject types.
const (
	Consumer SubjectType = 1
	Business SubjectType = 2
)

// Consistency specifies how fresh the state used for a read must be. The zero value reads the local
// state, within the staleness bound, and has the lowest latency.
type Consistency struct {
	AtLeast Revision // minimum revision to read at; zero for any
	Full    bool     // the state includes every write acknowledged before the request
}

// CheckableSubject returns the normalized form of an id, under which a check looks up its record.
// keepCase is the policy's keep_case setting.
//
// It rejects ids that don't identify a single person's record, such as "undefined", "user-null", or
// an address with surrounding text. fault describes the problem and its fix, and is empty for a
// valid id. Writes accept all of these ids, so that no opt-out is lost.
func CheckableSubject(id string, keepCase bool) (form, fault string) {
	return subjectid.Checkable(id, keepCase)
}
