package retention

import (
	"maps"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// State is the replicated retention state, keyed by tenant number. It is immutable once published.
// The zero value means that retention isn't used.
type State struct {
	// Tenants holds the state of each tenant that uses forget_after, or has deleted records with
	// it.
	Tenants map[uint32]Tenant
	// Purged lists purged tenants, so that their numbers are never reused. The value is the
	// tenant's name while the purge runs, and "" afterward.
	Purged map[uint32]string
}

// Clone returns a copy that can be changed.
func (s *State) Clone() *State {
	clone := &State{Tenants: map[uint32]Tenant{}, Purged: map[uint32]string{}}
	maps.Copy(clone.Tenants, s.Tenants)
	maps.Copy(clone.Purged, s.Purged)
	return clone
}

// IsPurged reports whether the purge of a tenant has begun.
func (s *State) IsPurged(tenant uint32) bool {
	_, isPurged := s.Purged[tenant]
	return isPurged
}

// Purging maps tenant numbers to names for all purges in progress.
func (s *State) Purging() map[uint32]string {
	purging := maps.Clone(s.Purged)
	maps.DeleteFunc(purging, func(_ uint32, name string) bool { return name == "" })
	return purging
}

// IsPurging reports whether the named tenant is still being purged. The name can't be reused until
// the purge ends, because a new tenant would get the same pseudonyms.
func (s *State) IsPurging(name string) bool {
	for _, purging := range s.Purged {
		if purging != "" && purging == name {
			return true
		}
	}
	return false
}

// Step is the kind of a Command. The numbers are part of the log's format.
type Step uint8

// The steps of a retention pass and of a purge.
const (
	Tick          Step = iota // advances the clocks of all tenants
	DeleteExpired             // deletes the listed subjects if they are still expired
	BeginPurge                // removes the tenant and its policies
	PurgeSubjects             // deletes the subjects of a removed tenant
	EndPurge                  // frees the tenant's name, once no subject is left
	Steps                     // the number of steps
)

// Command is a log command for one retention or purge step. Every step is idempotent, and has no
// effect in another epoch, so it needs no request id.
type Command struct {
	Step   Step
	Epoch  uint64
	Tenant uint32

	// Policy is the policy version used to select the subjects for DeleteExpired.
	Policy int64
	// Floor is the minimum value to store in Trace.Newest, the time up to which the deleted
	// subjects' consents must stay expired. Only log entries of 0.6.0 set it.
	Floor consent.Time
	// Scanned is the log index at which the pass began, or zero for no limit. Records modified
	// after that index are skipped until the next pass.
	Scanned uint64

	Subjects []event.Pseudonym // in ascending order
}
