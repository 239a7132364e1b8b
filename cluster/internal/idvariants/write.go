package idvariants

import (
	"cmp"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/subjectid"
	"github.com/consentd/consentd/store"
)

// copyMode selects which consents of a mangled id, such as 16.0, are copied to the original, 16.
type copyMode int

const (
	// copyNewConsents leaves out consents that may be older than an opt-out: see copyToOriginalID.
	copyNewConsents copyMode = iota
	// copyAllConsents rebuilds an already executed request, so that its retry is recognized.
	copyAllConsents
)

// Command converts a write to a store command for all spellings of its subjects. The copies for
// other spellings follow the caller's events.
func (m *Mapper) Command(w consent.Write) *store.WriteCommand {
	return m.commandOf(w, copyNewConsents)
}

// RetryCommand is Command for a request that may have been executed before. It also has the copies
// of consents that Command leaves out because of an opt-out. The caller may only send it under a
// request id that the store has reported as used.
func (m *Mapper) RetryCommand(w consent.Write) *store.WriteCommand {
	return m.commandOf(w, copyAllConsents)
}

func (m *Mapper) commandOf(w consent.Write, copies copyMode) *store.WriteCommand {
	write := m.pseudonymize(w)
	tenant := m.store.Head().Tenants[w.Tenant] // nil before the first write
	for i := range w.Events {
		m.copyToSpellings(write, tenant, w.Events[i].Subject, &w.Events[i].Event, copies)
	}
	return write
}

// pseudonymize converts a write to a store command, with pseudonyms in place of the subjects' ids.
// The command begins with the caller's events, in their order.
func (m *Mapper) pseudonymize(w consent.Write) *store.WriteCommand {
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

	// A link applies only if it is in the histories of both ends. So each of its ids gets the
	// event.
	for i := range w.Events {
		if w.Events[i].Event.Kind != consent.Linked {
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

// linkedPseudonyms returns the pseudonyms of all ids of a link and of their spellings, sorted and
// without duplicates.
func (m *Mapper) linkedPseudonyms(tenant string, link *consent.SubjectEvent) []store.Key {
	keys := m.pseudonymsOf(tenant, link.Subject)
	for _, other := range link.Linked {
		keys = append(keys, m.pseudonymsOf(tenant, other)...)
	}

	slices.SortFunc(keys, compareKeys)
	return slices.Compact(keys)
}

// pseudonymsOf returns the pseudonyms under which a subject's events may be. The first is its own.
// The address in its text, or the id before a tool changed it, is always included. Other spellings
// of an address are included if they have a record, which may have blocking events of the first
// release.
func (m *Mapper) pseudonymsOf(tenantName, subject string) []store.Key {
	keys := []store.Key{m.pseudonyms.Of(tenantName, subject)}

	tenant := m.store.Head().Tenants[tenantName] // nil before the first write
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

// copyToSpellings appends copies of an event for the other spellings of its subject. The package
// comment describes the rules.
func (m *Mapper) copyToSpellings(
	write *store.WriteCommand, tenant *consent.Tenant, subject string, event *consent.Event,
	copies copyMode,
) {
	if event.Kind == consent.Linked {
		// The copies of a link come from pseudonymize.
		return
	}
	if original := subjectid.RestoredForm(subject); original != "" {
		m.copyToOriginalID(write, original, event, copies)
		return
	}

	// A tool may have sent the id under changed spellings. Their records hold copies of its events,
	// which would live on after a retraction or an erasure.
	if event.Kind == consent.Retracted || event.Kind == consent.Erased {
		m.copyToExisting(write, subjectid.CommonChanges(subject), event)
	}

	if addresses := subjectid.AddressesIn(subject, tenant.KeepsCase()); len(addresses) > 0 {
		m.copyRestrictingPart(write, addresses, event)
		return
	}

	// The events that outlive an erasure are the blocking events, the events that revoke them, and
	// the changes of links. Only the first release has created records under these spellings, so a
	// spelling without a record needs no copy.
	if event.OutlivesErasure() {
		m.copyToExisting(write, subjectid.OtherForms(subject, tenant.KeepsCase()), event)
	}
}

// copyToOriginalID appends a copy of a mangled id's event for the original id.
//
// A shop sends Anna's consent under 16.0 each night, without its date. She has opted out under 16.
// That record has never seen the consent, and would take it for a new consent. So it isn't copied.
func (m *Mapper) copyToOriginalID(
	write *store.WriteCommand, original string, event *consent.Event, copies copyMode,
) {
	key := m.pseudonyms.Of(write.Tenant, original)

	// An invalid consent, as from a pre-ticked box, is a blocking event, and is always copied. So
	// is a consent with an explicit date, which can be ordered against the opt-out. A stamped date
	// is only the time of sending. A consent dated by its list is copied too, because an undated
	// consent never overrides an opt-out.
	isConsent := event.Kind == consent.Granted && !event.IsDenial()
	lacksOwnDate := event.OccurredAt == 0 || event.Stamped
	if isConsent && lacksOwnDate && copies == copyNewConsents {
		var buffer consent.Buffer
		if m.store.Record(key, &buffer).HasOptOut() {
			return
		}
	}
	write.Events = append(write.Events, store.KeyedEvent{Key: key, Event: *event})
}

// copyToExisting appends a copy of an event for each spelling that has a record.
func (m *Mapper) copyToExisting(
	write *store.WriteCommand, spellings []string, event *consent.Event,
) {
	for _, spelling := range spellings {
		if key := m.pseudonyms.Of(write.Tenant, spelling); m.hasRecord(key) {
			write.Events = append(write.Events, store.KeyedEvent{Key: key, Event: *event})
		}
	}
}

func (m *Mapper) hasRecord(key store.Key) bool {
	var buffer consent.Buffer
	return m.store.Record(key, &buffer) != nil
}

// copyRestrictingPart extends a write by the restricting part of an event, for each address in the
// event's id. The address needs no record yet: an opt-out of "Bo Li <bo@example.com>" has to reach
// later checks of bo@example.com.
func (m *Mapper) copyRestrictingPart(
	write *store.WriteCommand, addresses []string, event *consent.Event,
) {
	for _, address := range addresses {
		var buffer consent.Buffer
		key := m.pseudonyms.Of(write.Tenant, address)
		if part, found := restrictingPart(*event, m.store.Record(key, &buffer)); found {
			write.Events = append(write.Events, store.KeyedEvent{Key: key, Event: part})
		}
	}
}

// restrictingPart returns the part of an event that takes permissions away from the subject of a
// record, or false if there is none. The result stays the same once the record has it, because a
// retry must have the same events.
func restrictingPart(event consent.Event, record consent.Record) (consent.Event, bool) {
	// Only attributes can both allow and restrict. Any other event is copied whole if it is a
	// blocking event, and else not at all.
	if event.Kind != consent.AttributesSet {
		return event, event.IsDenial()
	}
	attributes := &event.Attributes

	// These attributes may allow something when true, so only false is copied.
	attributes.GuardianAuthorised = onlyIfFalse(attributes.GuardianAuthorised)
	attributes.AddressFromSale = onlyIfFalse(attributes.AddressFromSale)
	attributes.OptOutNoticeGiven = onlyIfFalse(attributes.OptOutNoticeGiven)
	attributes.ContractActive = onlyIfFalse(attributes.ContractActive)
	attributes.Business = onlyIfFalse(attributes.Business)

	if born := attributes.BirthDate; born != nil && mayMakeOlder(*born, record.BirthDate()) {
		attributes.BirthDate = nil
	}

	// A country is copied in any case, and applies as the newest country. Its removal isn't copied.
	if attributes.Country != nil && *attributes.Country == "" {
		attributes.Country = nil
	}

	if !relationshipRestricts(attributes.Relationship, record.Relationship()) {
		attributes.Relationship = consent.RelationshipUnknown
	}

	// The day of a sale may allow advertising to a customer.
	attributes.LastSale = nil

	return event, *attributes != (consent.Attributes{})
}

// onlyIfFalse returns fact if it points to false, and otherwise nil.
func onlyIfFalse(fact *bool) *bool {
	if fact != nil && *fact {
		return nil
	}
	return fact
}

// mayMakeOlder reports whether a birth date may turn a child into an adult: it is earlier than the
// known date, or it is the zero date, which removes the known date.
func mayMakeOlder(born, known consent.Date) bool {
	if born == (consent.Date{}) {
		return true
	}

	order := cmp.Or(
		cmp.Compare(born.Year, known.Year),
		cmp.Compare(born.Month, known.Month),
		cmp.Compare(born.Day, known.Day),
	)
	return order < 0
}

// relationshipRestricts reports whether a stated relationship allows no more than the known
// relationship.
func relationshipRestricts(stated, known consent.Relationship) bool {
	switch {
	case stated == consent.RelationshipCustomer:
		// Being a customer allows the most.
		return false
	case known == consent.RelationshipCustomer:
		// Any other relationship takes away what only a customer may get.
		return true
	default:
		// Neither is a customer, and a policy may list either relationship for a permission. So a
		// change isn't copied. An equal relationship is, because the record may have got it from
		// the first attempt of this request.
		return stated == known
	}
}
