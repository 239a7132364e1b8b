// Package blocking extracts blocking events and attributes, which a cluster still records when its
// memory or disk is nearly full.
//
// A blocking attribute is a flag set to false, such as the end of a contract, or a relationship
// other than customer. The Go SDK uses the same definition to timestamp attributes. The state
// machine doesn't use it, and rejects all attributes during a restore.
package blocking

import (
	"slices"

	"github.com/consentd/consentd/internal/rules/event"
)

// Part returns a blocking event unchanged, and any other event with only its blocking attributes.
// found is false if nothing in the event blocks.
func Part(ev event.Event) (part event.Event, found bool) {
	if ev.Kind != event.AttributesSet {
		return ev, ev.IsDenial()
	}

	ev.Attributes = blockingAttributes(&ev.Attributes)
	return ev, ev.Attributes != event.Attributes{}
}

// IsWhole reports whether an event is entirely blocking, so that Part returns it unchanged.
func IsWhole(ev *event.Event) bool {
	part, found := Part(*ev)
	return found && part.Attributes == ev.Attributes
}

// AreWhole reports whether IsWhole is true for every event.
func AreWhole(events []event.SubjectEvent) bool {
	return !slices.ContainsFunc(events, func(e event.SubjectEvent) bool {
		return !IsWhole(&e.Event)
	})
}

// Parts returns the blocking part of each event, omitting events that block nothing.
func Parts(events []event.SubjectEvent) (parts []event.SubjectEvent) {
	for _, e := range events {
		if part, found := Part(e.Event); found {
			parts = append(parts, event.SubjectEvent{Subject: e.Subject, Event: part})
		}
	}
	return parts
}

func blockingAttributes(all *event.Attributes) event.Attributes {
	kept := event.Attributes{
		GuardianAuthorised: onlyFalse(all.GuardianAuthorised),
		AddressFromSale:    onlyFalse(all.AddressFromSale),
		OptOutNoticeGiven:  onlyFalse(all.OptOutNoticeGiven),
		ContractActive:     onlyFalse(all.ContractActive),
		Business:           onlyFalse(all.Business),
	}
	if all.Relationship != event.RelationshipCustomer {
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
