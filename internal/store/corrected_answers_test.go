package store

import (
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testlong"
)

// wrongAnswers lists histories for which release 0.5.0 returns the wrong decision for the person's
// address.
var wrongAnswers = []struct {
	name, permission string
	want             bool
	write            func(*regular)
}{
	{"a withdrawn consent returns", "stock", false, func(r *regular) {
		r.say(r.customer, event.Granted, "stock", "signup")
		r.say(r.customer, event.Withdrawn, "stock", "")
		r.say(r.address, event.Granted, "stock", "signup")
		r.click(70)
	}},
	{"a regular visitor can't consent", "stock", true, func(r *regular) {
		r.click(70)
		r.say(r.address, event.Withdrawn, "stock", "")
		r.say(r.address, event.Granted, "stock", "signup")
	}},
	{"an erased customer orders again", "bills", true, func(r *regular) {
		r.send(KeyedEvent{r.address, eventAt(event.Erased, firstStamp-48*hour)})
		sale := dateAt(r.stamp)
		order := event.Attributes{ContractActive: new(true), LastSale: &sale}
		r.send(KeyedEvent{r.address, factsFrom("shop", 0, order)})
	}},
	{"the order follows a sync of the erased facts", "bills", true, func(r *regular) {
		r.send(KeyedEvent{r.address, eventAt(event.Erased, firstStamp-48*hour)})
		for _, at := range []consent.Time{firstStamp - 96*hour, firstStamp - 96*hour, r.stamp, r.stamp} {
			sale := dateAt(at)
			order := event.Attributes{ContractActive: new(true), LastSale: &sale}
			r.send(KeyedEvent{r.address, factsFrom("crm", 0, order)})
		}
	}},
}

func TestCorrectedAnswers(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	for _, tt := range wrongAnswers {
		t.Run(tt.name, func(t *testing.T) {
			r := newRegular(t)
			r.linkIDs()
			tt.write(r)
			if got := r.allows(r.address, tt.permission); got != tt.want {
				t.Errorf("allows(%s) = %t, want %t", tt.permission, got, tt.want)
			}
			if !r.replaysAlike() {
				t.Error("replaying the log with full histories produced a different state, want " +
					"the same state")
			}
		})
	}
}

// TestErasedOrderStaysErased replays an order from before the erasure.
func TestErasedOrderStaysErased(t *testing.T) {
	t.Parallel()
	r := newRegular(t)
	sale := dateAt(r.stamp)
	order := factsFrom("shop", 0, event.Attributes{ContractActive: new(true), LastSale: &sale})

	r.send(KeyedEvent{r.address, order})
	r.send(KeyedEvent{r.address, eventAt(event.Erased, 0)})
	r.stamp += 48 * hour
	r.send(KeyedEvent{r.address, order})
	if r.allows(r.address, "bills") {
		t.Error("allows(bills) after replaying an erased order = true, want false")
	}
}

// TestOrderAfterErasureWithoutTime sends orders after an undated erasure, with sale dates on or
// before the day of the erasure.
func TestOrderAfterErasureWithoutTime(t *testing.T) {
	t.Parallel()
	order := func(daysAgo consent.Time, reference string) event.Event {
		sale := dateAt(firstStamp - daysAgo*24*hour)
		e := factsFrom("shop", 0, event.Attributes{ContractActive: new(true), LastSale: &sale})
		e.Evidence.Reference = reference
		return e
	}

	for _, tt := range []struct {
		name  string
		order event.Event
		want  bool
	}{
		{"of the same day", order(0, "orders/2"), true},
		{"replayed", order(9, "orders/1"), false},
		{"replayed by a sync", order(9, "runs/7"), false},
		{"without a reference", order(0, ""), false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := newRegular(t)
			r.send(KeyedEvent{r.address, order(9, "orders/1")})
			r.send(KeyedEvent{r.address, eventAt(event.Erased, 0)})

			r.send(KeyedEvent{r.address, tt.order})
			if got := r.allows(r.address, "bills"); got != tt.want {
				t.Errorf("allows(bills) = %t, want %t", got, tt.want)
			}
			if !r.replaysAlike() {
				t.Error("replaying the log with full histories produced a different state, want " +
					"the same state")
			}
		})
	}
}

// TestOrderAfterErasureWithoutHashes replays an order after an erasure that stored no sale hashes,
// as in data written by release 0.5.0. The test uses an erasure with an explicit timestamp, which
// also stores none.
func TestOrderAfterErasureWithoutHashes(t *testing.T) {
	t.Parallel()
	sale := dateAt(firstStamp - 9*24*hour)
	order := factsFrom("shop", 0, event.Attributes{ContractActive: new(true), LastSale: &sale})
	order.Evidence.Reference = "orders/1"

	for _, isErasedAgain := range []bool{false, true} {
		r := newRegular(t)
		r.send(KeyedEvent{r.address, order})
		r.send(KeyedEvent{r.address, eventAt(event.Erased, r.stamp+second)})
		if isErasedAgain {
			r.send(KeyedEvent{r.address, eventAt(event.Erased, 0)})
		}

		r.send(KeyedEvent{r.address, order})
		if r.allows(r.address, "bills") {
			t.Errorf("allows(bills) after replaying an erased order (erased twice: %t) = true, "+
				"want false", isErasedAgain)
		}
	}
}

// dateAt returns the date of a time.
func dateAt(at consent.Time) event.Date {
	year, month, day := at.Std().Date()
	return event.Date{Year: uint16(year), Month: uint8(month), Day: uint8(day)}
}
