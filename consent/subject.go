package consent

import (
	"fmt"

	"github.com/consentd/consentd/internal/subjectid"
)

// MaxSubjectBytes is the maximum length of a subject's id.
const MaxSubjectBytes = subjectid.MaxBytes

// UnusableID is the text that explains why an id can't be normalized.
const UnusableID = subjectid.Unusable

// NormalizeSubject returns the canonical form of a subject's id, or false if the id is invalid.
// Valid ids are 1 to 256 bytes of UTF-8. Unless keepCase is set, email addresses are trimmed and
// lowercased, so that Anna@X.de and anna@x.de are the same subject, as are equivalent spellings of
// an internationalized address. Other ids are unchanged. It doesn't allocate for a plain id.
func NormalizeSubject(id string, keepCase bool) (form string, usable bool) {
	return subjectid.Normalize(id, keepCase)
}

// CheckableSubject is a stricter NormalizeSubject for checks. It also rejects ids that don't
// identify a single person's record, such as "undefined", "user-null", or an address with
// surrounding text. fault describes the problem and its fix, and is empty for a valid id. Writes
// accept all of these ids, so that no opt-out is lost.
func CheckableSubject(id string, keepCase bool) (form, fault string) {
	return subjectid.Checkable(id, keepCase)
}

// RestoreSubject undoes common mangling of an id by other tools. For example, it returns "16" for
// "16.0" and "16\n". Other ids are returned unchanged.
func RestoreSubject(id string) string {
	restored, _ := subjectid.Restore(id)
	return restored
}

// AddressesIn returns the normalized email addresses embedded in an id, such as "Bo Li
// <bo@example.com>", "mailto:bo@example.com" or "bo%40example.com". For other ids, it returns nil
// without allocating.
func AddressesIn(id string, keepCase bool) []string { return subjectid.AddressesIn(id, keepCase) }

// Pseudonym identifies a subject of a tenant inside a replica. It is 128 bits of a keyed hash, and
// so uniformly distributed.
type Pseudonym [2]uint64

// String returns the pseudonym in hex, as shown in logs and responses.
func (p Pseudonym) String() string { return fmt.Sprintf("%016x%016x", p[0], p[1]) }

// Buckets is the number of buckets that subjects are divided into. Cache subscribers are notified
// of the bucket of a changed subject, and never of the subject.
const Buckets = 1 << bucketBits

const bucketBits = 20

// Bucket returns the subject's bucket.
func (p Pseudonym) Bucket() uint32 { return uint32(p[0] >> (64 - bucketBits)) }
