package policy

import "github.com/consentd/consentd/internal/rules/event"

// Tenant is the state of a tenant at a revision. It is immutable.
type Tenant struct {
	Name   string
	Number uint32       // identifies the tenant in stored records
	Names  *event.Names // maps permission, purpose and channel names to the NameIDs in records
	Policy *Policy      // the newest version, or nil if there is none
	Epoch  uint64       // Number and the NameIDs are valid only within this epoch
}

// KeepsCase reports whether Normalize leaves email addresses as they are. t may be nil.
func (t *Tenant) KeepsCase() bool { return t != nil && t.Policy != nil && t.Policy.KeepCase }
