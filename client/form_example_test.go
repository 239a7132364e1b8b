package client_test

import (
	"context"
	"fmt"
	"time"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/client/consenttest"
)

// A user consents and later opts out. A late retry of the first form doesn't undo the opt-out.
func ExampleClient_RecordForm() {
	ctx := context.Background()
	c, err := consenttest.New(`purposes:
  recommendations: {bases: [consent], profiling_for_marketing: true, gpc: objection}`)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.Close()

	yes := client.Form{
		Subject: "42", Choices: map[string]bool{"recommendations": true},
		Reference: "forms/1", Source: "settings", Method: "web_form",
		SubmittedAt: time.Now().Add(-time.Minute),
	}
	no := client.Form{
		Subject: "42", Choices: map[string]bool{"recommendations": false},
		Reference: "forms/2", Source: "settings", Method: "web_form", SubmittedAt: time.Now(),
	}
	for _, form := range []client.Form{yes, no, yes} {
		err := c.RecordForm(ctx, form)
		fmt.Println(c.Allowed(ctx, "42", "recommendations"), err)
	}
	// Output:
	// true <nil>
	// false <nil>
	// false the consent has no effect: recommendations is still denied (REFUSED)
}

// A user deletes their account.
func ExampleClient_Erase() {
	ctx := context.Background()
	c, err := consenttest.New(`purposes:
  recommendations: {bases: [consent], profiling_for_marketing: true, gpc: objection}`)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.Close()

	if err := c.Erase(ctx, "42", "eva@example.com"); err != nil {
		fmt.Println(err)
		return
	}
	answer, err := c.Check(ctx, client.Question{Subject: "42", Permission: "recommendations"})
	fmt.Println(answer.Reason, err)
	// Output: ERASED <nil>
}
