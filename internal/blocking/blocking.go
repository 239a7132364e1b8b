// Package blocking extracts blocking events and attributes, which a cluster still records when its
// memory or disk is nearly full.
//
// A blocking attribute is a flag set to false, such as the end of a contract, or a relationship
// other than customer. The Go SDK uses the same definition to timestamp attributes. The state
// machine doesn't use it, and rejects all attributes during a restore.
package blocking

import (
	"slices"

	"github.com/consentd/consentd/consent"
)

// Part returns a blocking event unchanged, and any other event with only its blocking attributes.
// found is false if nothing in the event blocks.
func Part(event consent.Event) (part consent.Event, found bool) {
	if event.Kind != consent.AttributesSet {
		return event, event.IsDenial()
	}

	event.Attributes = blockingAttributes(&event.Attributes)
	return event, event.Attributes != consent.Attributes{}
}

// IsWhole reports whether an event is entirely blocking, so that Part returns it unchanged.
func IsWhole(event *consent.Event) bool {
	part, found := Part(*event)
	return found && part.Attributes == event.Attributes
}

// AreWhole reports whether IsWhole is true for every event.
func AreWhole(events []consent.SubjectEvent) bool {
	return !slices.ContainsFunc(events, func(e consent.SubjectEvent) bool {
		return !IsWhole(&e.Event)
	})
}

// Parts returns the blocking part of each event, omitting events that block nothing.
func Parts(events []consent.SubjectEvent) (parts []consent.SubjectEvent) {
	for _, e := range events {
		if part, found := Part(e.Event); found {
			parts = append(parts, consent.SubjectEvent{Subject: e.Subject, Event: part})
		}
	}
	return parts
}

func blockingAttributes(all *consent.Attributes) consent.Attributes {
	kept := consent.Attributes{
		GuardianAuthorised: onlyFalse(all.GuardianAuthorised),
		AddressFromSale:    onlyFalse(all.AddressFromSale),
		OptOutNoticeGiven:  onlyFalse(all.OptOutNoticeGiven),
		ContractActive:     onlyFalse(all.ContractActive),
		Business:           onlyFalse(all.Business),
	}
	if all.Relationship != consent.RelationshipCustomer {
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
