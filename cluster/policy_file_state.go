package cluster

import (
	"crypto/sha256"

	"github.com/consentd/consentd/cluster/internal/datadir"
)

// PolicyNote records the policy file with which a replica last started, for one tenant.
type PolicyNote struct {
	Sum     [sha256.Size]byte // SHA-256 of the file
	Version int64             // the tenant's newest policy version at the end of that start
}

// PolicyNote returns the record of the last start for a tenant. found is false if there is none, as
// in a data directory of an earlier version. It returns an error if the file can't be read.
func (n *Node) PolicyNote(tenant string) (note PolicyNote, found bool, err error) {
	stored, found, err := n.dir.PolicyNote(tenant)
	return PolicyNote(stored), found, err
}

// NotePolicy replaces the record for a tenant durably. It must not be called concurrently.
func (n *Node) NotePolicy(tenant string, note PolicyNote) error {
	return n.dir.NotePolicy(tenant, datadir.PolicyNote(note))
}
