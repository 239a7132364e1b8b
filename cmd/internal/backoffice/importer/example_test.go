package importer_test

import (
	"context"
	"fmt"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/client/consenttest"
	"github.com/consentd/consentd/cmd/internal/backoffice/importer"
	"github.com/consentd/consentd/lists"
)

const policy = `
purposes:
  newsletter: {bases: [consent], direct_marketing: true, channels: {email: {}}}
`

// This example imports the opt-outs in a list, then undoes the import by its number.
func ExampleImport() {
	ctx := context.Background()
	s, err := consenttest.New(policy)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer s.Close()
	list, err := lists.OpenFiles(ctx, []lists.MemoryFile{{
		Name: "list.csv", Data: []byte("Email,Unsubscribed at\n" +
			"carla@example.com,2024-05-25 10:30\ndora(at)example.com,2024-05-25 11:00\n"),
	}}, lists.Options{Format: lists.Auto, Permission: "newsletter/email"})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer list.Close()
	summary, err := importer.Import(ctx, s.Client, list, importer.Options{RefusalsOnly: true},
		func(_ *importer.Summary, row *importer.Row) {
			fmt.Printf("line %d: written: %t, reason: %q\n", row.Line, row.IsWritten(), row.Reason())
		})
	fmt.Println(summary.Rows, summary.Written, summary.Rejected, err)
	undone, err := s.UndoImport(ctx, summary.Number, func(client.UndoneImport) {})
	fmt.Println(undone.Subjects, err)
	// Output:
	// line 2: written: true, reason: ""
	// line 3: written: false, reason: "LOST_DENIAL"
	// 2 1 1 <nil>
	// 1 <nil>
}
