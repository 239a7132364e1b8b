package idvariants

import (
	"cmp"
	"slices"

	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/store"
)

// Command converts a write to a store command. After the caller's events, it appends copies for the
// variants of each id, such as bo@example.com for "Bo Li <bo@example.com>".
func (m *Mapper) Command(w backend.Write) *store.WriteCommand {
	write := m.pseudonymize(w)
	tenant := m.store.Head().Tenants[w.Tenant] // nil until the tenant's first write
	for i := range w.Events {
		m.copyToSpellings(write, tenant, w.Events[i].Subject, &w.Events[i].Event)
	}

	write.Request = store.Request{
		Copies:    len(write.Events) - len(w.Events),
		IsLive:    w.Live,
		IsUntimed: w.Untimed,
	}
	if w.Sent != nil {
		write.Request.Digest = m.pseudonyms.Digest(w.Sent)
	}
	return write
}

// pseudonymize converts a write to a store command, with pseudonyms in place of the subjects' ids.
// The command begins with the caller's events, in their order.
func (m *Mapper) pseudonymize(w backend.Write) *store.WriteCommand {
	write := &store.WriteCommand{
		Tenant:       w.Tenant,
		RequestID:    w.RequestID,
		Import:       w.Import,
		ImportNumber: w.ImportNumber,
		Rows:         w.Rows,
		Events:       make([]store.KeyedEvent, len(w.Events)),
	}
	for i := range w.Events {
		key := m.pseudonyms.Of(w.Tenant, w.Events[i].Subject)
		write.Events[i] = store.KeyedEvent{Key: key, Event: w.Events[i].Event}
	}

	// A link applies only if both ids have it in their history, so copy the event to each linked
	// id.
	for i := range w.Events {
		if w.Events[i].Event.Kind != event.Linked {
			continue
		}

		linked := m.linkedPseudonyms(w.Tenant, &w.Events[i])
		write.Events[i].Event.Linked = linked
		for _, key := range linked {
			if key != write.Events[i].Key {
				copied := store.KeyedEvent{Key: key, Event: write.Events[i].Event}
				write.Events = append(write.Events, copied)
			}
		}
	}
	return write
}

// linkedPseudonyms returns the pseudonyms of a link event's ids and their variants (see
// pseudonymsOf), sorted and without duplicates.
func (m *Mapper) linkedPseudonyms(tenant string, link *event.SubjectEvent) []store.Key {
	keys := m.pseudonymsOf(tenant, link.Subject)
	for _, other := range link.Linked {
		keys = append(keys, m.pseudonymsOf(tenant, other)...)
	}

	slices.SortFunc(keys, compareKeys)
	return slices.Compact(keys)
}

// pseudonymsOf returns the pseudonyms under which a subject's events may be stored, starting with
// the subject's own. It always includes an email address embedded in the id, and the intended form
// of a mangled id (16 for 16.0). Other variants of the id are included only if they have a record,
// which may hold blocking events written by consentd's first release.
func (m *Mapper) pseudonymsOf(tenantName, subject string) []store.Key {
	keys := []store.Key{m.pseudonyms.Of(tenantName, subject)}

	tenant := m.store.Head().Tenants[tenantName] // nil until the tenant's first write
	containsID := subjectid.AddressesIn(subject, tenant.KeepsCase()) != nil ||
		subjectid.RestoredForm(subject) != ""
	for _, spelling := range subjectid.OtherForms(subject, tenant.KeepsCase()) {
		if key := m.pseudonyms.Of(tenantName, spelling); containsID || m.hasRecord(key) {
			keys = append(keys, key)
		}
	}
	return keys
}

func compareKeys(a, b store.Key) int { return slices.Compare(a[:], b[:]) }

// copyToSpellings appends copies of an event for the variants of its subject's id, such as 16 for
// 16.0. The package comment describes the rules.
func (m *Mapper) copyToSpellings(
	write *store.WriteCommand, tenant *policy.Tenant, subject string, ev *event.Event,
) {
	if ev.Kind == event.Linked {
		// pseudonymize has already copied link events.
		return
	}
	if original := subjectid.RestoredForm(subject); original != "" {
		// The store leaves out a consent that may be older than an opt-out of the original id.
		key := m.pseudonyms.Of(write.Tenant, original)
		write.Events = append(write.Events, store.KeyedEvent{Key: key, Event: *ev})
		return
	}

	// Records of mangled forms of the id, such as 16.0 for 16, may hold copies of its events.
	// Retractions and erasures must apply to those copies too.
	if ev.Kind == event.Retracted || ev.Kind == event.Erased {
		m.copyToExisting(write, subjectid.CommonChanges(subject), ev)
	}

	if addresses := subjectid.AddressesIn(subject, tenant.KeepsCase()); len(addresses) > 0 {
		m.copyRestrictingPart(write, addresses, ev)
		return
	}

	// Copy blocking events, their revocations and link changes to the other ways of writing the
	// address. Only consentd's first release created records for those, so skip any that have none.
	if ev.OutlivesErasure() {
		m.copyToExisting(write, subjectid.OtherForms(subject, tenant.KeepsCase()), ev)
	}
}

// copyToExisting appends a copy of an event for each of the given ids that already has a record.
func (m *Mapper) copyToExisting(
	write *store.WriteCommand, spellings []string, ev *event.Event,
) {
	for _, spelling := range spellings {
		if key := m.pseudonyms.Of(write.Tenant, spelling); m.hasRecord(key) {
			write.Events = append(write.Events, store.KeyedEvent{Key: key, Event: *ev})
		}
	}
}

func (m *Mapper) hasRecord(key store.Key) bool {
	var buffer rules.Buffer
	return m.store.Record(key, &buffer) != nil
}

// copyRestrictingPart copies the part of an event that removes permissions to each address embedded
// in the event's id. It does so even if the address has no record yet, because an opt-out for "Bo
// Li <bo@example.com>" must apply to later checks of bo@example.com.
func (m *Mapper) copyRestrictingPart(
	write *store.WriteCommand, addresses []string, ev *event.Event,
) {
	for _, address := range addresses {
		var buffer rules.Buffer
		key := m.pseudonyms.Of(write.Tenant, address)
		if part, found := restrictingPart(*ev, m.store.Record(key, &buffer)); found {
			write.Events = append(write.Events, store.KeyedEvent{Key: key, Event: part})
		}
	}
}

// restrictingPart returns the part of an event that removes permissions, or false if there is none.
// It returns the same result before and after that part is applied to record, because a retry must
// produce the same events.
func restrictingPart(ev event.Event, record rules.Record) (event.Event, bool) {
	// Only attribute events can both allow and restrict processing. Other events are copied
	// unchanged if they are blocking, and skipped otherwise.
	if ev.Kind != event.AttributesSet {
		return ev, ev.IsDenial()
	}
	attributes := &ev.Attributes

	// Copy these attributes only when false, because true may grant permissions.
	attributes.GuardianAuthorised = onlyIfFalse(attributes.GuardianAuthorised)
	attributes.AddressFromSale = onlyIfFalse(attributes.AddressFromSale)
	attributes.OptOutNoticeGiven = onlyIfFalse(attributes.OptOutNoticeGiven)
	attributes.ContractActive = onlyIfFalse(attributes.ContractActive)
	attributes.Business = onlyIfFalse(attributes.Business)

	if born := attributes.BirthDate; born != nil && mayMakeOlder(*born, record.BirthDate()) {
		attributes.BirthDate = nil
	}

	if country := attributes.Country; country != nil && !fillsCountry(*country, record.Country()) {
		attributes.Country = nil
	}

	if !relationshipRestricts(attributes.Relationship, record.Relationship()) {
		attributes.Relationship = event.RelationshipUnknown
	}

	// Don't copy the date of the last sale, because it may permit advertising.
	attributes.LastSale = nil

	return ev, *attributes != (event.Attributes{})
}

// onlyIfFalse returns its argument if it points to false, and otherwise nil.
func onlyIfFalse(fact *bool) *bool {
	if fact != nil && *fact {
		return nil
	}
	return fact
}

// mayMakeOlder reports whether a new birth date could reclassify a child as an adult. That is the
// case if it is earlier than the stored date, or is zero, which clears the stored date.
func mayMakeOlder(born, known event.Date) bool {
	if born == (event.Date{}) {
		return true
	}

	order := cmp.Or(
		cmp.Compare(born.Year, known.Year),
		cmp.Compare(born.Month, known.Month),
		cmp.Compare(born.Day, known.Day),
	)
	return order < 0
}

// fillsCountry reports whether a stated country neither removes nor replaces the known one, whose
// law may be stricter. It is true for an unchanged value, so that a retry produces the same events.
func fillsCountry(stated string, known [2]byte) bool {
	return stated != "" && (known == [2]byte{} || stated == string(known[:]))
}

// relationshipRestricts reports whether replacing a person's stored relationship (known) with an
// event's (stated) can only remove permissions.
func relationshipRestricts(stated, known event.Relationship) bool {
	switch {
	case stated == event.RelationshipCustomer:
		// Becoming a customer may add permissions, because no relationship allows more.
		return false
	case known == event.RelationshipCustomer:
		// Changing from customer to any other relationship removes permissions.
		return true
	default:
		// Neither value is "customer", and a policy may allow more for either, so a change might
		// add permissions. Return true for an unchanged value: the first attempt of a write may
		// have stored it, and a retry must produce the same events.
		return stated == known
	}
}
