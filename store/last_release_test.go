package store

import (
	"fmt"
	"slices"
	"testing"

	"github.com/consentd/consentd/consent"
)

// refoldAll folds all records by today's rules, one in each entry.
func (f *feeder) refoldAll() {
	f.tb.Helper()
	subjects, _, err := f.store.SubjectsToRefold(nil, 100)
	if err != nil || len(subjects) == 0 {
		f.tb.Fatalf("%d records to fold again: %v", len(subjects), err)
	}

	for _, key := range subjects {
		f.mustApply(Command{Refold: &RefoldCommand{Subjects: []Key{key}}})
	}
	if left, _, err := f.store.SubjectsToRefold(nil, 100); err != nil || len(left) > 0 {
		f.tb.Errorf("%d records still have older rules: %v", len(left), err)
	}
}

// addUses lengthens the history of the customer number.
func (r *regular) addUses(count int) {
	uses := make([]KeyedEvent, count)
	for i := range uses {
		uses[i] = KeyedEvent{r.customer, event(consent.Used, r.stamp+1+consent.Time(i), "bills")}
	}
	r.stamp += consent.Time(count)

	for batch := range slices.Chunk(uses, 1000) {
		r.send(batch...)
	}
}

// wrongAnswers are histories for which the last release answers wrongly about the address.
var wrongAnswers = []struct {
	name, permission string
	want             bool
	write            func(*regular)
}{
	{"a withdrawn consent returns", "stock", false, func(r *regular) {
		r.say(r.customer, consent.Granted, "stock", "signup")
		r.say(r.customer, consent.Withdrawn, "stock", "")
		r.say(r.address, consent.Granted, "stock", "signup")
		r.click(70)
	}},
	{"a regular visitor can't consent", "stock", true, func(r *regular) {
		r.click(70)
		r.say(r.address, consent.Withdrawn, "stock", "")
		r.say(r.address, consent.Granted, "stock", "signup")
	}},
	{"an erased customer orders again", "bills", true, func(r *regular) {
		r.send(KeyedEvent{r.address, event(consent.Erased, firstStamp-48*hour)})
		day := r.stamp.Std()
		sale := consent.Date{Year: uint16(day.Year()), Month: uint8(day.Month()), Day: uint8(day.Day())}
		order := consent.Attributes{ContractActive: new(true), LastSale: &sale}
		r.send(KeyedEvent{r.address, factsFrom("shop", 0, order)})
	}},
	{"the order follows a sync of the erased facts", "bills", true, func(r *regular) {
		r.send(KeyedEvent{r.address, event(consent.Erased, firstStamp-48*hour)})
		for _, at := range []consent.Time{firstStamp - 96*hour, firstStamp - 96*hour, r.stamp, r.stamp} {
			day := at.Std()
			sale := consent.Date{Year: uint16(day.Year()), Month: uint8(day.Month()), Day: uint8(day.Day())}
			order := consent.Attributes{ContractActive: new(true), LastSale: &sale}
			r.send(KeyedEvent{r.address, factsFrom("crm", 0, order)})
		}
	}},
}

func TestRefoldCorrectsAnswers(t *testing.T) {
	t.Parallel()
	for i, tt := range wrongAnswers {
		lengths := []int{0, 5 * minSummarized}
		if i == 0 && !testing.Short() { // one case is enough: it takes a second
			lengths = append(lengths, maxLateHistory)
		}

		for _, uses := range lengths {
			t.Run(fmt.Sprintf("%s, %d uses", tt.name, uses), func(t *testing.T) {
				r := newRegular(t)
				r.rules = consent.OldestRules
				r.linkIDs()
				tt.write(r)
				r.addUses(uses)
				if r.allows(r.address, tt.permission) == tt.want {
					t.Fatal("the last release answers correctly")
				}

				r.refoldAll()
				if got := r.allows(r.address, tt.permission); got != tt.want {
					t.Errorf("allowed %t after the refold", got)
				}
				if !r.replaysAlike() {
					t.Error("another state than with whole histories")
				}
			})
		}
	}
}

// TestErasedOrderStaysErased replays an order from before the erasure.
func TestErasedOrderStaysErased(t *testing.T) {
	t.Parallel()
	r := newRegular(t)
	day := r.stamp.Std()
	sale := consent.Date{Year: uint16(day.Year()), Month: uint8(day.Month()), Day: uint8(day.Day())}
	order := factsFrom("shop", 0, consent.Attributes{ContractActive: new(true), LastSale: &sale})

	r.send(KeyedEvent{r.address, order})
	r.send(KeyedEvent{r.address, event(consent.Erased, 0)})
	r.stamp += 48 * hour
	r.send(KeyedEvent{r.address, order})
	if r.allows(r.address, "bills") {
		t.Error("the replay of the erased order allows")
	}
}

// TestOrderAfterErasureWithoutTime sends orders whose day doesn't follow the erasure's arrival.
func TestOrderAfterErasureWithoutTime(t *testing.T) {
	t.Parallel()
	order := func(daysAgo consent.Time, reference string) consent.Event {
		day := (firstStamp - daysAgo*24*hour).Std()
		sale := consent.Date{Year: uint16(day.Year()), Month: uint8(day.Month()), Day: uint8(day.Day())}
		e := factsFrom("shop", 0, consent.Attributes{ContractActive: new(true), LastSale: &sale})
		e.Evidence.Reference = reference
		return e
	}

	for _, tt := range []struct {
		name     string
		erasures []consent.Rules
		order    consent.Event
		want     bool
	}{
		{"of the same day", []consent.Rules{consent.NewestRules}, order(0, "orders/2"), true},
		{"replayed", []consent.Rules{consent.NewestRules}, order(9, "orders/1"), false},
		{"replayed by a sync", []consent.Rules{consent.NewestRules}, order(9, "runs/7"), false},
		{"without a reference", []consent.Rules{consent.NewestRules}, order(0, ""), false},
		{"erased by the last release", []consent.Rules{consent.OldestRules}, order(9, "orders/1"), false},
		{"and erased again", []consent.Rules{consent.OldestRules, consent.NewestRules},
			order(9, "orders/1"), false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := newRegular(t)
			r.rules = tt.erasures[0]
			r.send(KeyedEvent{r.address, order(9, "orders/1")})
			for _, r.rules = range tt.erasures {
				r.send(KeyedEvent{r.address, event(consent.Erased, 0)})
			}

			r.rules = consent.NewestRules
			r.send(KeyedEvent{r.address, tt.order})
			if got := r.allows(r.address, "bills"); got != tt.want {
				t.Errorf("allowed %t", got)
			}
			if !r.replaysAlike() {
				t.Error("another state than with whole histories")
			}
		})
	}
}
