// Package undo implements the --undo flag of the import commands.
package undo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/lists/importer"
)

const maxListed = 100 // rows in the table output

// Output is the output of an undo.
type Output struct {
	Number     uint64 `json:"number"`
	Complete   bool   `json:"complete"` // false if the undo was interrupted and must be rerun
	Subjects   uint64 `json:"subjects"` // number of ids with undone events
	NowAllowed uint64 `json:"now_allowed"`
	NowDenied  uint64 `json:"now_denied"`
	// Later lists the people with events recorded after the import began. These events still apply.
	Later []importer.LaterRow `json:"later"`
}

// ParseNumber parses the --undo value as an import number. It returns a usage error on failure.
func ParseNumber(text string, dryRun bool) (uint64, error) {
	number, err := strconv.ParseUint(strings.TrimSpace(text), 10, 64)
	if err != nil || number == 0 {
		return 0, cli.UsageErrorf("invalid --undo %q: expected the number that 'consentd import' "+
			"printed. Imports by older versions can't be undone", text)
	}
	if dryRun {
		return 0, cli.UsageErrorf("--undo and --dry-run can't be combined")
	}
	return number, nil
}

// Run undoes an import, and prints the result. The server stores only pseudonyms, so it reports
// people with later events by row number. nameRows maps those numbers to ids.
func Run(
	ctx context.Context, c *cli.Context, number uint64,
	nameRows func(rows []uint64) ([]importer.LaterRow, error),
) error {
	server, err := c.Connect(ctx)
	if err != nil {
		return err
	}
	defer server.Close()

	progress := c.NewProgress()
	progress.Wait("undoing the import")
	undone, err := server.UndoImport(ctx, number, func(u client.UndoneImport) {
		progress.Renew(0, 0, func() string { return cli.CountOf(u.Subjects, "id") + " undone" })
	})
	progress.Clear()
	if err != nil && undone.Subjects == 0 {
		return err
	}

	out := Output{
		Number: number, Complete: err == nil, Subjects: undone.Subjects,
		NowAllowed: undone.NowAllowed, NowDenied: undone.NowDenied,
	}
	var unnamed error
	out.Later, unnamed = nameRows(undone.LaterRows)
	err = errors.Join(err, unnamed)
	return errors.Join(c.Print(out, out.table), err)
}

func (out *Output) table(w io.Writer) {
	switch {
	case out.Subjects == 0:
		fmt.Fprintf(w, "import %d was undone, but nothing changed: events shared with earlier "+
			"imports are kept\n", out.Number)
		return
	case out.Complete:
		fmt.Fprintf(w, "import %d was undone for %s\n", out.Number, cli.CountOf(out.Subjects, "id"))
	default:
		fmt.Fprintf(w, "import %d was partly undone (%s so far): run the command again to "+
			"finish\n",
			out.Number, cli.CountOf(out.Subjects, "id"))
	}
	fmt.Fprintf(w, "%s changed: %d now ALLOW, %d now DENY\n",
		cli.CountOf(out.NowAllowed+out.NowDenied, "answer"), out.NowAllowed, out.NowDenied)

	if len(out.Later) == 0 {
		return
	}

	rows := ""
	if out.Later[0].Subject == "" {
		rows = ", in these rows of the list (numbered without headers)"
	}
	fmt.Fprintf(w, "later events still apply to %s%s:\n", cli.CountOf(len(out.Later), "id"), rows)

	for i, row := range out.Later {
		if i == maxListed {
			fmt.Fprintf(w, "  and %d more (use -o json to list all)\n", len(out.Later)-i)
			break
		}
		if row.Subject == "" {
			fmt.Fprintf(w, "  row %d\n", row.Row)
			continue
		}
		fmt.Fprintf(w, "  %s (%s:%d)\n", row.Subject, row.File, row.Line)
	}
}
