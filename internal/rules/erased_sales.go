package rules

import (
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// This file tells a sale made after a person's erasure from an erased sale that is sent again. Sale
// dates have no time of day, and Anna may be erased in the morning and order again at noon. So an
// erasure without an explicit time stores a keyed hash of each sale date that it removes. An order
// that matches none of them can't be a replay.

// ErasedSales returns a key for each sale date that an erasure removes, plus one that marks the
// list as complete. It is used for erasures without an explicit time. The caller stores the keys,
// so that the fold can recognize a resent sale.
//
// attributes holds the id's earlier attribute events. previous is the time of the previous erasure,
// or zero. If that erasure stored no keys, the list can't be complete, and the result is nil.
func (c *FoldContext) ErasedSales(
	attributes []event.Event, previous, erasedAt consent.Time,
) (keys []LookupKey) {
	if previous != 0 && !c.knowsSalesBefore(previous) {
		return nil
	}

	for i := range attributes {
		if day := attributes[i].Attributes.LastSale; day != nil {
			keys = append(keys, saleKey(*day))
		}
	}
	return append(keys, allSalesKey(erasedAt))
}

func (c *FoldContext) knowsSalesBefore(erasedAt consent.Time) bool {
	return c.storedTime(allSalesKey(erasedAt)) != 0
}

// hasSaleSinceErasure reports whether the event's LastSale is certainly a new sale, rather than
// data from before the person's erasure that was sent again.
func (f *foldState) hasSaleSinceErasure(ev *event.Event) bool {
	day := ev.Attributes.LastSale
	if day == nil || *day == (event.Date{}) {
		return false
	}
	erasedAt := max(f.record.ErasedAt(), f.record.subjectTime(erasureRetracted))
	if statedSaleDay(ev) > erasedAt {
		return true
	}

	// The date alone doesn't show that the sale is new. Accept it only if it matches no erased
	// sale, and the event is an order (it has a reference). A sync or import may contain old sales
	// that were never recorded, and so match nothing either.
	isOrder := ev.Evidence.Reference != "" && !ev.Undated
	return isOrder && f.c.knowsSalesBefore(erasedAt) && f.c.storedTime(saleKey(*day)) == 0
}
