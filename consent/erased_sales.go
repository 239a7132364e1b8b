package consent

// This file distinguishes new sales from replays of erased ones. Comparing dates isn't enough,
// because Anna may be erased in the morning and order again at noon. So an erasure without an
// explicit time stores a keyed hash of each erased sale date. An order with any other date can't be
// a replay.

// ErasedSales returns lookup keys for the sale dates removed by an erasure that has no explicit
// time. The caller stores them for FoldContext.Erased. attributes holds the id's earlier attribute
// events, and previous is the time of the previous erasure, or zero. If that erasure stored no
// keys, the set of erased sales is incomplete, and the result is nil.
func (c *FoldContext) ErasedSales(attributes []Event, previous, erasedAt Time) (keys []Event) {
	if previous != 0 && !c.knowsSalesBefore(previous) {
		return nil
	}

	for i := range attributes {
		if day := attributes[i].Attributes.LastSale; day != nil {
			keys = append(keys, saleKey(*day).exported(0))
		}
	}
	return append(keys, allSalesKey(erasedAt).exported(0))
}

func (c *FoldContext) knowsSalesBefore(erasedAt Time) bool {
	return c.traceTime(allSalesKey(erasedAt)) != 0
}

// hasSaleSinceErasure reports whether the event contains a sale that can't be a replay of an erased
// sale.
func (f *foldState) hasSaleSinceErasure(event *Event) bool {
	day := event.Attributes.LastSale
	if day == nil || *day == (Date{}) {
		return false
	}
	erasedAt := max(f.record.ErasedAt(), f.record.subjectTime(erasureRetracted))
	if statedSaleDay(event) > erasedAt {
		return true
	}

	// A sale date that isn't after the erasure counts as new only in an order, which is identified
	// by its reference. A sync or import may contain old sales that were never recorded.
	isOrder := event.Evidence.Reference != "" && !event.Undated
	return isOrder && f.c.knowsSalesBefore(erasedAt) && f.c.traceTime(saleKey(*day)) == 0
}
