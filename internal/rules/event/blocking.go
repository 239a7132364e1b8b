package event

import "slices"

// This file extracts blocking events and attributes, which a cluster still records when its memory
// or disk is nearly full.
//
// A blocking attribute is a flag set to false, such as the end of a contract, or a relationship
// other than customer. The Go SDK uses the same definition to timestamp attributes. The state
// machine doesn't use it, and rejects all attributes during a restore.

// BlockingPart returns a blocking event unchanged, and any other event with only its blocking
// attributes. found is false if nothing in the event blocks.
func BlockingPart(ev Event) (part Event, found bool) {
	if ev.Kind != AttributesSet {
		return ev, ev.IsDenial()
	}

	ev.Attributes = blockingAttributes(&ev.Attributes)
	return ev, ev.Attributes != Attributes{}
}

// IsBlocking reports whether an event is entirely blocking, so that BlockingPart returns it
// unchanged.
func IsBlocking(ev *Event) bool {
	part, found := BlockingPart(*ev)
	return found && part.Attributes == ev.Attributes
}

// AreBlocking reports whether IsBlocking is true for every event.
func AreBlocking(events []SubjectEvent) bool {
	return !slices.ContainsFunc(events, func(e SubjectEvent) bool {
		return !IsBlocking(&e.Event)
	})
}

// BlockingParts returns the blocking part of each event, omitting events that block nothing.
func BlockingParts(events []SubjectEvent) (parts []SubjectEvent) {
	for _, e := range events {
		if part, found := BlockingPart(e.Event); found {
			parts = append(parts, SubjectEvent{Subject: e.Subject, Event: part})
		}
	}
	return parts
}

func blockingAttributes(all *Attributes) Attributes {
	kept := Attributes{
		GuardianAuthorised: onlyFalse(all.GuardianAuthorised),
		AddressFromSale:    onlyFalse(all.AddressFromSale),
		OptOutNoticeGiven:  onlyFalse(all.OptOutNoticeGiven),
		ContractActive:     onlyFalse(all.ContractActive),
		Business:           onlyFalse(all.Business),
	}
	if all.Relationship != RelationshipCustomer {
		kept.Relationship = all.Relationship
	}
	return kept
}

// onlyFalse returns the flag if it is set to false, and otherwise nil.
func onlyFalse(flag *bool) *bool {
	if flag == nil || *flag {
		return nil
	}
	return flag
}
