package cluster

import (
	"crypto/sha256"

	"github.com/consentd/consentd/cluster/internal/datadir"
)

// PolicyNote identifies the policy file that a replica loaded for a tenant at its last startup.
type PolicyNote struct {
	Sum     [sha256.Size]byte // SHA-256 of the file
	Version int64             // the tenant's latest policy version after startup
}

// PolicyNote returns the policy file state saved for a tenant at the last startup. found is false
// if none was saved, for example by an older version. It returns an error if the file can't be
// read.
func (n *Node) PolicyNote(tenant string) (note PolicyNote, found bool, err error) {
	stored, found, err := n.dir.PolicyNote(tenant)
	return PolicyNote(stored), found, err
}

// NotePolicy persists a tenant's policy file state. It must not be called concurrently.
func (n *Node) NotePolicy(tenant string, note PolicyNote) error {
	return n.dir.NotePolicy(tenant, datadir.PolicyNote(note))
}
