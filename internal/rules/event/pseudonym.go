package event

import "fmt"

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
