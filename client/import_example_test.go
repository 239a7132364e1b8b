package client_test

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/lists"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// Always review rejected rows, because they may contain an opt-out.
func ExampleClient_Import() {
	ctx, target, stop := ownReplica()
	defer stop()
	c, err := client.Dial(ctx, target)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.Close()
	list, err := lists.Open([]string{"-"}, lists.Options{
		Format: lists.Auto, Permission: "newsletter/email",
		Stdin: strings.NewReader("Email,Unsubscribed at\n" +
			"carla@example.com,2024-05-25 10:30\ndora(at)example.com,2024-05-25 11:00\n"),
	})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer list.Close()
	rows := func(yield func(*consentv1.ImportRow, error) bool) {
		for {
			row, err := list.Next()
			switch {
			case errors.Is(err, io.EOF):
				return
			case err != nil:
				yield(nil, err)
				return
			case row.Err != nil:
				fmt.Printf("line %d: %v\n", row.Line, row.Err)
			case len(row.Events) > 0 &&
				!yield(&consentv1.ImportRow{Row: row.Number, Events: row.Events}, nil):
				return
			}
		}
	}
	for reply, err := range c.Import(ctx, rows, client.ImportOptions{}) {
		if err != nil {
			fmt.Println(err)
			return
		}
		for _, result := range reply.GetResults() {
			fmt.Println("row", result.GetRow(), result.GetEffects(), result.GetStatus().GetCode())
		}
	}
	// Output:
	// line 3: the row has an opt-out, and the row holds no e-mail address: correct it, and import it again
	// row 1 [EFFECT_APPLIED] 0
}
