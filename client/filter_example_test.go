package client_test

import (
	"fmt"

	"github.com/consentd/consentd/client"
)

// A ranking service keeps only the allowed candidates. On error, Filter returns no ids.
func ExampleClient_Filter() {
	ctx, target, stop := ownReplica()
	defer stop()
	c, err := client.Dial(ctx, target)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.Close()

	candidates := []string{"anna@example.com", "", "nobody@example.com"}
	allowed, err := c.Filter(ctx, "newsletter/email", candidates)
	fmt.Println(allowed, err)
	// Output: [anna@example.com] <nil>
}
