package consent_test

import (
	"errors"
	"fmt"
	"time"

	"github.com/consentd/consentd/consent"
)

// A decision says whether the use is allowed, why, and what the caller must do in return.
func ExampleDecision() {
	decision := consent.Decision{
		Allowed:     true,
		Reason:      consent.ReasonExistingCustomer,
		Basis:       consent.BasisExistingCustomer,
		Obligations: consent.ShowOptOut,
	}
	fmt.Println(decision.Allowed, decision.Reason, decision.Basis, decision.Obligations)

	var unanswered consent.Decision
	fmt.Println(unanswered.Allowed, unanswered.Reason)
	// Output:
	// true EXISTING_CUSTOMER existing_customer SHOW_OPT_OUT
	// false UNSPECIFIED
}

func ExampleObligations_Has() {
	decision := consent.Decision{Allowed: true, Obligations: consent.LogUse}
	if decision.Obligations.Has(consent.LogUse) {
		fmt.Println("record the call")
	}
	fmt.Println(decision.Obligations)
	// Output:
	// record the call
	// LOG_USE
}

func ExampleParseBasis() {
	basis, ok := consent.ParseBasis("legitimate_interest")
	fmt.Println(basis == consent.BasisLegitimateInterest, ok)
	// Output: true true
}

// A service passes the revision of its write to another service, which then reads at least that
// state.
func ExampleParseRevision() {
	token := consent.Revision{Epoch: 1, Index: 42}.String()

	revision, err := consent.ParseRevision(token)
	if err != nil {
		fmt.Println(err)
		return
	}
	fresh := consent.Consistency{AtLeast: revision}
	fmt.Println(fresh.AtLeast.Index)

	_, err = consent.ParseRevision("latest")
	fmt.Println(errors.Is(err, consent.ErrRevision))
	// Output:
	// 42
	// true
}

func ExampleTimeOf() {
	at := consent.TimeOf(time.Date(2026, time.May, 4, 12, 0, 0, 0, time.UTC))
	fmt.Println(at, at.Std().Weekday())
	fmt.Println(consent.TimeOf(time.Time{}))
	// Output:
	// 2026-05-04T12:00:00Z Monday
	// none
}

func ExampleCheckableSubject() {
	for _, id := range []string{"Anna@Example.com", "user-null"} {
		form, fault := consent.CheckableSubject(id, false)
		fmt.Printf("%q, fault %.13q\n", form, fault)
	}
	// Output:
	// "anna@example.com", fault ""
	// "", fault "contains \"nul"
}
