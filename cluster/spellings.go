package cluster

import (
	"cmp"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/subjectid"
	"github.com/consentd/consentd/store"
)

// One id may have records under several spellings, for three reasons.
//
// The first release kept one record for each spelling of an international address. New events go to
// the record of the normalized spelling. The records and histories of the other spellings are
// merged on reading. Blocking events, and the events that revoke them, are also written to the
// other records, so that an erasure applies to all of them and a suppression can be lifted.
//
// An id with text around an address, such as "Bo Li <bo@example.com>", has its own record too. It
// is read together with the record of the address. Blocking events, links and restricting
// attributes are written to both. Nothing else is, since the text may name another person. Checks
// refuse such an id, so no cache has to follow two records.
//
// An id that a tool has changed, such as 16.0, has its own record as well, and released versions
// have written there. It is read together with the record of 16. Events are written to both,
// because older sidecars and replicas read only the spelling of the request. Caches don't keep such
// an id.

// mergeSpellings merges a subject's record with the records of its other spellings.
func (n *Node) mergeSpellings(
	tenant *consent.Tenant, subject string, record consent.Record,
) (consent.Record, error) {
	for _, spelling := range subjectid.OtherForms(subject, tenant.KeepsCase()) {
		var buffer consent.Buffer
		other, err := n.store.RecordOf(tenant, n.pseudonyms.Of(tenant.Name, spelling), &buffer)
		if err != nil {
			return nil, err
		}
		record = mergeSpelling(tenant, subject, record, other)
	}
	return record, nil
}

// mergeSpelling merges a subject's record with the record of one other spelling.
func mergeSpelling(
	tenant *consent.Tenant, subject string, record, other consent.Record,
) consent.Record {
	bothExist := len(record) > 0 && len(other) > 0
	if bothExist && subjectid.RestoredForm(subject) != "" {
		// A consent that is sent again under 16.0 mustn't undo an opt-out under 16, or the reverse.
		// Only a changed id needs this: the spellings of the first release get no new consents, and
		// checks refuse an id with text around its address.
		record, other = record.WithDenialsOf(other, tenant), other.WithDenialsOf(record, tenant)
	}
	return record.Merge(other, tenant.Names)
}

// allSpellings returns a subject's id, followed by its other spellings.
func allSpellings(tenant *consent.Tenant, subject string) []string {
	return append([]string{subject}, subjectid.OtherForms(subject, tenant.KeepsCase())...)
}

// changeOfAllSpellings returns what a previewed write does to the merged records of a subject and
// its other spellings. changed has the records that the write concerns.
func (n *Node) changeOfAllSpellings(
	tenant *consent.Tenant, subject string, changed map[store.Key]consent.RecordChange,
) (consent.RecordChange, error) {
	change := changed[n.pseudonyms.Of(tenant.Name, subject)]
	change.Subject = subject

	for _, spelling := range subjectid.OtherForms(subject, tenant.KeepsCase()) {
		key := n.pseudonyms.Of(tenant.Name, spelling)
		other, isChanged := changed[key]
		if !isChanged {
			// A check reads this record too, although the write leaves it as it is.
			var buffer consent.Buffer
			record, err := n.store.RecordOf(tenant, key, &buffer)
			if err != nil {
				return consent.RecordChange{}, err
			}
			other.Before, other.After = record, record
		}

		change.Before = mergeSpelling(tenant, subject, change.Before, other.Before)
		change.After = mergeSpelling(tenant, subject, change.After, other.After)
	}
	return change, nil
}

// copying says which consents of a changed id, such as 16.0, are copied to the original id, 16.
type copying int

const (
	// copyNewConsents leaves out consents that may be older than an opt-out: see copyToOriginalID.
	copyNewConsents copying = iota
	// copyAllConsents is only for a request that was executed before, and isn't executed again.
	copyAllConsents
)

// commandOf converts a write to a store command for all spellings of its subjects. The copies for
// other spellings follow the caller's events.
func (n *Node) commandOf(w consent.Write, copies copying) *store.WriteCommand {
	write := n.pseudonymize(w)
	tenant := n.store.Head().Tenants[w.Tenant] // nil before the first write
	for i := range w.Events {
		n.copyToSpellings(write, tenant, w.Events[i].Subject, &w.Events[i].Event, copies)
	}
	return write
}

// copyToSpellings extends a write by the copies of an event that the other spellings of its subject
// get. The comment at the top of this file has the rules.
func (n *Node) copyToSpellings(
	write *store.WriteCommand, tenant *consent.Tenant, subject string, event *consent.Event,
	copies copying,
) {
	if event.Kind == consent.Linked {
		// The copies of a link come from pseudonymize.
		return
	}
	if original := subjectid.RestoredForm(subject); original != "" {
		n.copyToOriginalID(write, original, event, copies)
		return
	}

	// A tool may have sent the id under changed spellings. Their records hold copies of its events,
	// which would live on after a retraction or an erasure.
	if event.Kind == consent.Retracted || event.Kind == consent.Erased {
		n.copyToExisting(write, subjectid.CommonChanges(subject), event)
	}

	if addresses := subjectid.AddressesIn(subject, tenant.KeepsCase()); len(addresses) > 0 {
		n.copyRestrictingPart(write, addresses, event)
		return
	}

	// The events that outlive an erasure are the blocking events, the events that revoke them, and
	// the changes of links. Only the first release has created records under these spellings, so a
	// spelling without a record needs no copy.
	if event.OutlivesErasure() {
		n.copyToExisting(write, subjectid.OtherForms(subject, tenant.KeepsCase()), event)
	}
}

// copyToOriginalID extends a write by an event of a changed id, under the id as it was before.
//
// A shop sends Anna's consent under 16.0 each night, without its date. She has opted out under 16.
// That record has never seen the consent, and would take it for a new consent. So it isn't copied.
func (n *Node) copyToOriginalID(
	write *store.WriteCommand, original string, event *consent.Event, copies copying,
) {
	key := n.pseudonyms.Of(write.Tenant, original)

	// An invalid consent, as from a pre-ticked box, is a blocking event, and is always copied. So
	// is a consent with a date of its own, which the record can order before or after the opt-out.
	// A stamped date is only the time of sending. A consent with the date of its list is copied
	// too, because the record lets no undated consent override an opt-out.
	isConsent := event.Kind == consent.Granted && !event.IsDenial()
	lacksOwnDate := event.OccurredAt == 0 || event.Stamped
	if isConsent && lacksOwnDate && copies == copyNewConsents {
		var buffer consent.Buffer
		if n.store.Record(key, &buffer).HasOptOut() {
			return
		}
	}
	write.Events = append(write.Events, store.KeyedEvent{Key: key, Event: *event})
}

// copyToExisting extends a write by a copy of an event for each spelling that has a record.
func (n *Node) copyToExisting(write *store.WriteCommand, spellings []string, event *consent.Event) {
	for _, spelling := range spellings {
		if key := n.pseudonyms.Of(write.Tenant, spelling); n.hasRecord(key) {
			write.Events = append(write.Events, store.KeyedEvent{Key: key, Event: *event})
		}
	}
}

func (n *Node) hasRecord(key store.Key) bool {
	var buffer consent.Buffer
	return n.store.Record(key, &buffer) != nil
}

// copyRestrictingPart extends a write by the restricting part of an event, for each address in the
// event's id. The address needs no record yet: an opt-out of "Bo Li <bo@example.com>" has to reach
// later checks of bo@example.com.
func (n *Node) copyRestrictingPart(
	write *store.WriteCommand, addresses []string, event *consent.Event,
) {
	for _, address := range addresses {
		var buffer consent.Buffer
		key := n.pseudonyms.Of(write.Tenant, address)
		if part, found := restrictingPart(*event, n.store.Record(key, &buffer)); found {
			write.Events = append(write.Events, store.KeyedEvent{Key: key, Event: part})
		}
	}
}

// restrictingPart returns the part of an event that takes permissions away from the subject of a
// record, or false if there is none. The result stays the same once the record has it, because a
// repeated request must have the same events.
func restrictingPart(event consent.Event, record consent.Record) (consent.Event, bool) {
	// Only attributes can both allow and restrict. Any other event is copied whole if it is a
	// blocking event, and else not at all.
	if event.Kind != consent.AttributesSet {
		return event, event.IsDenial()
	}
	attributes := &event.Attributes

	// Each of these facts may allow something if it is true.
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

// onlyIfFalse returns a fact that is stated as false, and otherwise nil.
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
		// A customer may get the most.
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

// pseudonymsOf returns the pseudonyms under which a subject's events may be. The first is its own.
// The address in its text, or the id before a tool changed it, is always included. Other spellings
// of an address are included if they have a record, which may have blocking events of the first
// release.
func (n *Node) pseudonymsOf(tenantName, subject string) []store.Key {
	keys := []store.Key{n.pseudonyms.Of(tenantName, subject)}

	tenant := n.store.Head().Tenants[tenantName] // nil before the first write
	containsID := subjectid.AddressesIn(subject, tenant.KeepsCase()) != nil ||
		subjectid.RestoredForm(subject) != ""
	for _, spelling := range subjectid.OtherForms(subject, tenant.KeepsCase()) {
		if key := n.pseudonyms.Of(tenantName, spelling); containsID || n.hasRecord(key) {
			keys = append(keys, key)
		}
	}
	return keys
}
