package rules

import (
	"slices"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

const limitsPolicy = `
age_of_consent: {default: 16, by_country: {FR: 15, AT: 14}}
marketing_without_consent:
  default: DE
  by_country:
    DE: {email: {consumers: existing_customer, businesses: existing_customer, source: Sec. 7(3) UWG}}
    PL: {email: {source: Art. 398 PKE}}
purposes:
  newsletter: {direct_marketing: true, bases: [consent, existing_customer], channels: {email: }}
  season: {direct_marketing: true, bases: [consent], ends_with_contract: true, channels: {email: }}
  ads: {profiling_for_marketing: true, profiled_ads_online: true, bases: [consent], channels: {web: }}
`

// TestLimitsOfPerson records attributes under several ids of a person, and checks the decision for
// the first id. Reordering or duplicating the other ids must not change the result.
func TestLimitsOfPerson(t *testing.T) {
	f := newFixture(t, limitsPolicy)
	no, yes := false, true
	in := func(day int, country string) event.Event {
		return attributesOn(day, event.Attributes{Country: &country})
	}
	// turns sets a birth date such that the person reaches the given age on the given day.
	turns := func(age uint16, day int) event.Event {
		at := onDay(day).Std()
		return attributesOn(0, born(uint16(at.Year())-age, uint8(at.Month()), uint8(at.Day())))
	}
	authorised := func(day int) event.Event {
		return attributesOn(day, event.Attributes{GuardianAuthorised: &yes})
	}
	contractOn := func(day int, active *bool) event.Event {
		return attributesOn(day, event.Attributes{ContractActive: active})
	}
	mail, season, ads := grantOn(110, email), grantOn(110, "season/email"), grantOn(110, "ads/web")
	sale := attributesOn(1, customer)
	for _, tt := range []struct {
		name   string
		own    []event.Event
		others [][]event.Event
		about  string
		want   consent.Reason
	}{
		{"a child's birth date", []event.Event{mail}, [][]event.Event{{turns(13, 100)}}, email,
			consent.ReasonMinorNoGuardian},
		{"an adult's birth date", []event.Event{mail}, [][]event.Event{{turns(30, 100)}}, email,
			consent.ReasonConsent},
		{"two birth dates", []event.Event{mail, turns(30, 100)}, [][]event.Event{{turns(13, 100)}},
			email, consent.ReasonMinorNoGuardian},
		{"a minor, and profiled ads", []event.Event{ads}, [][]event.Event{{turns(16, 100)}},
			"ads/web", consent.ReasonMinorProtected},
		{"authorised where the birth date is", []event.Event{mail},
			[][]event.Event{{turns(13, 100), authorised(111)}}, email, consent.ReasonConsent},
		{"authorised under this id", []event.Event{mail, authorised(111)},
			[][]event.Event{{turns(13, 100)}}, email, consent.ReasonConsent},
		{"authorised under another id than this one's birth date",
			[]event.Event{mail, turns(13, 100)}, [][]event.Event{{turns(13, 100), authorised(111)}},
			email, consent.ReasonMinorNoGuardian},
		{"two birth dates, one authorisation", []event.Event{mail},
			[][]event.Event{{turns(13, 100), authorised(111)}, {turns(13, 100)}}, email,
			consent.ReasonMinorNoGuardian},
		{"authorised, and refused elsewhere", []event.Event{mail},
			[][]event.Event{{turns(13, 100), authorised(111)}, {attributesOn(109, event.Attributes{
				GuardianAuthorised: &no})}}, email, consent.ReasonMinorNoGuardian},
		{"a child's birth date, cleared before the consent", []event.Event{mail},
			[][]event.Event{
				{turns(13, 100), attributesOn(105, event.Attributes{BirthDate: &event.Date{}})},
			}, email,
			consent.ReasonConsent},
		{"a child's birth date, cleared after the consent", []event.Event{mail},
			[][]event.Event{
				{turns(13, 100), attributesOn(115, event.Attributes{BirthDate: &event.Date{}})},
			}, email,
			consent.ReasonMinorNoGuardian},
		{"birth date and country of a customer", []event.Event{mail},
			[][]event.Event{{turns(15, 100), in(1, "FR")}}, email, consent.ReasonConsent},
		{"the birth date of one customer, and the country of another", []event.Event{mail},
			[][]event.Event{{turns(15, 100)}, {in(1, "FR")}}, email, consent.ReasonMinorNoGuardian},
		{"own birth date, and another id's country", []event.Event{mail, turns(15, 100)},
			[][]event.Event{{in(1, "FR")}}, email, consent.ReasonMinorNoGuardian},
		{"two countries", []event.Event{mail, in(1, "FR")},
			[][]event.Event{{turns(15, 100), in(1, "DE")}}, email, consent.ReasonMinorNoGuardian},
		{"moved to a lower limit since", []event.Event{mail},
			[][]event.Event{{turns(15, 100), in(1, "DE"),
				in(120, "FR")}}, email, consent.ReasonMinorNoGuardian},
		{"moved to a higher limit since", []event.Event{mail},
			[][]event.Event{{turns(15, 100), in(1, "FR"),
				in(120, "DE")}}, email, consent.ReasonConsent},
		{"moved there and back", []event.Event{mail},
			[][]event.Event{{turns(15, 100), in(1, "DE"), in(20, "FR"),
				in(120, "DE")}}, email, consent.ReasonConsent},
		{"moved, and agreed again", []event.Event{mail, in(1, "FR"), turns(15, 100), in(120, "DE"),
			grantOn(130, email)}, nil, email, consent.ReasonConsent},
		{"a customer", []event.Event{sale}, nil, email, consent.ReasonExistingCustomer},
		{"a customer in a stricter country", []event.Event{sale}, [][]event.Event{{in(1, "PL")}},
			email, consent.ReasonNoConsent},
		{"a customer who moves", []event.Event{sale, in(1, "DE")},
			[][]event.Event{{in(1, "DE"), in(2, "PL")}}, email, consent.ReasonNoConsent},
		{"a customer in a laxer country", []event.Event{sale, in(1, "PL")},
			[][]event.Event{{in(1, "DE")}}, email, consent.ReasonNoConsent},
		{"a customer whose country is cleared", []event.Event{sale, in(1, "PL"), in(2, "")}, nil,
			email, consent.ReasonNoConsent},
		{"the end of the own contract", []event.Event{season, contractOn(120, &no)},
			[][]event.Event{{contractOn(1, &yes)}}, "season/email", consent.ReasonExpired},
		{"the end of a contract", []event.Event{season}, [][]event.Event{{contractOn(120, &no)}},
			"season/email", consent.ReasonExpired},
		{"an earlier end of a contract", []event.Event{season},
			[][]event.Event{{contractOn(105, &no)}}, "season/email", consent.ReasonConsent},
		{"a contract that began again", []event.Event{season},
			[][]event.Event{{contractOn(1, &yes), contractOn(120, &no), contractOn(130, &yes)}},
			"season/email", consent.ReasonExpired},
		{"another contract since", []event.Event{season},
			[][]event.Event{{contractOn(1, &yes), contractOn(120, &no)}, {contractOn(130, &yes)}},
			"season/email", consent.ReasonExpired},
		{"the end of one contract of two", []event.Event{season},
			[][]event.Event{{contractOn(120, &no)}, {contractOn(1, &yes)}}, "season/email",
			consent.ReasonConsent},
	} {
		t.Run(tt.name, func(t *testing.T) {
			tenant := &policy.Tenant{Number: 1, Names: f.c.Names, Policy: f.policy}
			own := FoldHistory(tt.own, f.c)
			others := make([]Record, len(tt.others))
			for i := range tt.others {
				others[i] = FoldHistory(tt.others[i], f.c)
			}
			for _, order := range [][]Record{others, slices.Concat(others, others), reversed(others)} {
				r := own
				for _, other := range order {
					r = r.WithDenialsOf(other, tenant)
				}
				if err := r.Validate(); err != nil {
					t.Fatalf("Record(%x).Validate() = %v, want nil", r, err)
				}
				d := Decide(f.permission(t, tt.about), r, similar, onDay(200))
				if d.Reason != tt.want {
					t.Errorf("Decide().Reason = %s, want %s; record: %x", d.Reason, tt.want, r)
				}
			}
		})
	}
}

func reversed(list []Record) []Record {
	list = slices.Clone(list)
	slices.Reverse(list)
	return list
}

// TestManyResidences changes the country every day, as two conflicting source systems would. The
// record must stay small. The strictest of the countries applies.
func TestManyResidences(t *testing.T) {
	f := newFixture(t, limitsPolicy)
	events := []event.Event{attributesOn(0, customer), grantOn(1, email)}
	for day := range 2000 {
		code := string([]byte{'A' + byte(day%26), 'A' + byte(day/26%26)})
		events = append(events, attributesOn(day, event.Attributes{Country: &code}))
	}
	r := FoldHistory(events, f.c)
	if err := r.Validate(); err != nil || len(r) > 2*maxResidences {
		t.Errorf("len(record) = %d, Validate() = %v, want at most 2*maxResidences, nil",
			len(r), err)
	}
}

// TestResidences compares the countries that apply on each day with a model that tracks every
// change of residence.
func TestResidences(t *testing.T) {
	codes := []string{"DE", "FR", "AT", "PL", ""}
	c := foldContext(t)
	testrapid.Check(t, func(t *rapid.T) {
		var records []Record
		var moves [][]string // by id and day
		for range rapid.IntRange(1, 3).Draw(t, "ids") {
			list, history := make([]string, 40), []event.Event{}
			known := ""
			for day := range list {
				if code := rapid.SampledFrom(codes).Draw(t, "country"); day%7 == 0 || oneIn(t, 5, "moves") {
					history = append(history, attributesOn(day, event.Attributes{Country: &code}))
					if code != "" {
						known = code
					}
				}
				list[day] = known
			}
			for day := range list { // backfill the days before the first known country
				if first := slices.IndexFunc(list, func(code string) bool { return code != "" }); day < first {
					list[day] = list[first]
				}
			}
			records, moves = append(records, FoldHistory(history, c)), append(moves, list)
		}
		r := records[0]
		for _, other := range records[1:] {
			r = r.WithDenialsOf(other, &policy.Tenant{Names: c.Names})
		}
		for day := range 40 {
			got := map[string]bool{}
			r.eachCountry(onDay(day)+1, func(country [2]byte) {
				if country != [2]byte{} {
					got[string(country[:])] = true
				}
			})
			for _, list := range moves {
				if code := list[day]; code != "" && !got[code] {
					t.Fatalf("eachCountry(day %d) = %v, want it to contain %s; model: %v, merged "+
						"residences: %v, residences of the last id: %v",
						day, got, code, moves, r.residences(), records[len(records)-1].residences())
				}
			}
		}
	})
}
