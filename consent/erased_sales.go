package consent

// An erasure without a time is dated by its arrival, so its day doesn't show whether a sale came
// before it. Anna is erased in the morning, and orders again at noon. So such an erasure leaves a
// keyed hash of each day of a sale. An order of any other day is none of the erased orders.

// ErasedSales returns the keys that FoldContext.Erased has to know after an erasure without a time,
// given the id's attributes before it. previous is the time of the erasure before, or zero. If that
// one has left no keys, the sales before it are unknown, and there are none now either.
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

// hasSaleSinceErasure reports whether the event states a sale that can't be one of the erased
// sales, whatever the event's time.
func (f *foldState) hasSaleSinceErasure(event *Event) bool {
	day := event.Attributes.LastSale
	if day == nil || *day == (Date{}) {
		return false
	}
	erasedAt := max(f.record.ErasedAt(), f.record.subjectTime(erasureRetracted))
	if statedSaleDay(event) > erasedAt {
		return true
	}

	// A sync or a list may know of old sales that were never recorded. An order has a reference.
	isOrder := event.Evidence.Reference != "" && !event.Undated
	return isOrder && f.c.knowsSalesBefore(erasedAt) && f.c.traceTime(saleKey(*day)) == 0
}
