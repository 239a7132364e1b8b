package consent

import (
	"fmt"

	"github.com/consentd/consentd/internal/subjectid"
)

// MaxSubjectBytes is the maximum length of a subject's id.
const MaxSubjectBytes = subjectid.MaxBytes

// UnusableID is the text that explains why an id can't be normalized.
const UnusableID = subjectid.Unusable

// NormalizeSubject returns the canonical form of a subject's id, or false if the id can't be used:
// ids are 1 to 256 bytes of UTF-8. Unless keepCase is set, it trims and lower-cases an id that is
// an e-mail address, so that Anna@X.de and anna@x.de are one subject, and so are the spellings of
// an internationalised address. Any other id stays as it is. It doesn't allocate for a plain id.
func NormalizeSubject(id string, keepCase bool) (form string, usable bool) {
	return subjectid.Normalize(id, keepCase)
}

// CheckableSubject is NormalizeSubject for checks. It also refuses ids under which no single
// person's opt-outs can be found, such as undefined, user-null, and text around an address. fault
// says what is wrong and what to do, and is empty for a usable id. Writes accept all of these ids,
// so that no opt-out is lost.
func CheckableSubject(id string, keepCase bool) (form, fault string) {
	return subjectid.Checkable(id, keepCase)
}

// RestoreSubject returns an id as it was before a tool changed it: 16 for 16.0, and for 16 with a
// line end. Any other id stays as it is.
func RestoreSubject(id string) string {
	restored, _ := subjectid.Restore(id)
	return restored
}

// AddressesIn returns the e-mail addresses in an id that has other text around them, as in
// "Bo Li <bo@example.com>" and mailto:bo@example.com, and the decoded id for bo%40example.com, all
// in canonical form. For any other id it returns nil without allocating.
func AddressesIn(id string, keepCase bool) []string { return subjectid.AddressesIn(id, keepCase) }

// Pseudonym identifies a subject of a tenant inside a replica. It is 128 bits of a keyed hash, and
// so uniformly distributed.
type Pseudonym [2]uint64

// String returns the text that stands for the subject in logs and replies.
func (p Pseudonym) String() string { return fmt.Sprintf("%016x%016x", p[0], p[1]) }

// Buckets is the number of buckets that subjects are divided into. Cache subscribers are notified
// of the bucket of a changed subject, and never of the subject.
const Buckets = 1 << bucketBits

const bucketBits = 20

// Bucket returns the subject's bucket.
func (p Pseudonym) Bucket() uint32 { return uint32(p[0] >> (64 - bucketBits)) }
