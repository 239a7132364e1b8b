// Package undo implements the --undo flag of the import commands.
package undo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/backoffice/importer"
	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/lib/wording"
	"github.com/consentd/consentd/internal/rules/impact"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

const maxListed = 100 // rows in the table output

// Output is the output of an undo, or of its dry run.
type Output struct {
	DryRun     bool   `json:"dry_run"`
	Number     uint64 `json:"number"`
	Complete   bool   `json:"complete"` // false in a dry run, or if the undo must be rerun
	Subjects   uint64 `json:"subjects"` // number of ids with undone events
	NowAllowed uint64 `json:"now_allowed"`
	NowDenied  uint64 `json:"now_denied"`
	// Changes has the same answers by permission.
	Changes importer.Changes `json:"changes"`
	// MayMiss is set if the counts are estimates. A change for up to this many ids may be missing.
	MayMiss int64 `json:"may_miss,omitzero"`
	// Later lists the people with events recorded after the import began. These events still apply.
	// A dry run doesn't look for them.
	Later []importer.LaterRow `json:"later"`
}

// ParseNumber parses the --undo value as an import number. It returns a usage error on failure.
func ParseNumber(text string) (uint64, error) {
	number, err := strconv.ParseUint(strings.TrimSpace(text), 10, 64)
	if err != nil || number == 0 {
		return 0, cli.UsageErrorf("invalid --undo %q: expected the number that 'consentd import' "+
			"printed. Imports by older versions can't be undone", text)
	}
	return number, nil
}

// Preview prints the answers that undoing an import would change. It calls only the read-only
// ListImports, so that no version of the server can mistake it for an undo.
func Preview(ctx context.Context, c *cli.Context, number uint64) error {
	progress := c.NewProgress()
	progress.Wait("comparing the answers")

	var reply *consentv1.ListImportsResponse
	err := c.Call(ctx, func(ctx context.Context, server *cli.Connection) (err error) {
		reply, err = people.Ask(ctx, server.Client, server.Records.ListImports,
			&consentv1.ListImportsRequest{
				Tenant:        c.NamedTenant(),
				Number:        number,
				AllowEstimate: true,
			})
		return err
	})
	progress.Clear()
	if err != nil {
		return err
	}
	if !reply.GetAllChecksCompared() {
		return apierrors.ErrOldServer
	}

	out := Output{
		DryRun:  true,
		Number:  number,
		MayMiss: reply.GetEstimate().GetMayMiss(),
		Changes: changesOf(reply.GetFlips()),
	}
	out.Changes.Incomplete = reply.GetEstimate() != nil
	for _, listed := range reply.GetImports() {
		out.Subjects += listed.GetSubjects()
	}
	for _, change := range out.Changes.Permissions {
		out.NowAllowed += uint64(change.Allowed)
		out.NowDenied += uint64(change.Denied)
	}

	return c.Print(out, out.previewTable)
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
		progress.Renew(0, 0, func() string { return wording.CountOf(u.Subjects, "id") + " undone" })
	})
	progress.Clear()
	if err != nil && undone.Subjects == 0 {
		if !statesOutcome(err) {
			c.Messagef("consentd: import %d may be partly or wholly undone: run the command again "+
				"to finish", number)
		}
		return err
	}

	out := Output{
		Number:     number,
		Complete:   err == nil,
		Subjects:   undone.Subjects,
		NowAllowed: undone.NowAllowed,
		NowDenied:  undone.NowDenied,
		Changes:    changesOf(undone.Flips),
	}
	out.Changes.Incomplete = undone.Undercounted || err != nil
	if undone.Undercounted {
		c.Messagef("consentd: warning: more answers may have changed: a call was retried, or the " +
			"server is too old to count linked ids and checks for similar goods or businesses")
	}

	var unnamed error
	out.Later, unnamed = nameRows(undone.LaterRows)
	err = errors.Join(err, unnamed)
	return errors.Join(c.Print(out, func(w io.Writer) {
		out.table(w)
		if out.Complete {
			printNeighbors(ctx, w, c, server.Client, number)
		}
	}), err)
}

// statesOutcome reports whether an undo's error says what the server has done.
func statesOutcome(err error) bool {
	return slices.ContainsFunc([]error{
		consent.ErrUnknownImport, consent.ErrLongHistory,
		client.ErrPermissionDenied, client.ErrUnauthenticated, client.ErrInvalid,
	}, func(cause error) bool { return errors.Is(err, cause) })
}

// printNeighbors lists the imports that may be other attempts of an undone import.
func printNeighbors(
	ctx context.Context, w io.Writer, c *cli.Context, server *client.Client, number uint64,
) {
	ctx, cancel := context.WithTimeout(cli.ExtraCall(ctx), c.Timeout)
	defer cancel()
	neighbors, err := importer.Neighbors(ctx, server, c.NamedTenant(), number)
	if err != nil {
		text, _ := c.ErrorText(err)
		c.Messagef("consentd: warning: failed to list the other imports, whose rows stay: %s", text)
	}

	if len(neighbors) > 0 {
		fmt.Fprintln(w, "note: rows that another import recorded stay, even if it was "+
			"interrupted. Undo one of these only if it had the same list:")
	}
	for _, listed := range neighbors {
		fmt.Fprintf(w, "  --undo %d (%s)\n", listed.GetNumber(),
			cli.TimeText(listed.GetBeganAt().AsTime()))
	}
}

// changesOf sums up changed decisions by permission.
func changesOf(flips []*consentv1.Flip) importer.Changes {
	byName := map[string]importer.Change{}
	for _, flip := range flips {
		change, isKnown := byName[flip.GetPermission()]
		if !isKnown {
			change = importer.Change{Permission: flip.GetPermission()}
		}

		if flip.GetToDecision() == consentv1.Decision_DECISION_ALLOW {
			change.Allowed += int(flip.GetSubjects())
			change.OptedOut += int(flip.GetRefused())
		} else {
			change.Denied += int(flip.GetSubjects())
		}
		byName[change.Permission] = change
	}

	changes := importer.Changes{Permissions: []importer.Change{}}
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		changes.Permissions = append(changes.Permissions, byName[name])
	}
	return changes
}

func (out *Output) previewTable(w io.Writer) {
	fmt.Fprintf(w, "dry run: would undo import %d for %s; nothing was written\n", out.Number,
		wording.CountOf(out.Subjects, "id"))
	if out.MayMiss > 0 {
		fmt.Fprintf(w, "all counts are estimated from a random sample, which may miss changes for "+
			"up to %s. Increase --timeout for exact counts\n", wording.CountOf(out.MayMiss, "id"))
	}

	fmt.Fprintf(w, "%s would change: %d to ALLOW, %d to DENY\n",
		wording.CountOf(out.NowAllowed+out.NowDenied, "answer"), out.NowAllowed, out.NowDenied)
	out.printPermissions(w)
	if out.Subjects > 0 {
		fmt.Fprintln(w, "note: an undo also removes imported opt-outs that affect no answer today")
	}
}

// printPermissions prints how many people gain or lose each permission.
func (out *Output) printPermissions(w io.Writer) {
	for _, change := range out.Changes.Permissions {
		if change.Allowed > 0 {
			allowed := impact.People{Number: int64(change.Allowed), Refused: int64(change.OptedOut)}
			fmt.Fprintf(w, "  %s: %s\n", change.Permission, allowed.Opening())
		}
		if change.Denied > 0 {
			fmt.Fprintf(w, "  %s: no longer allowed for %s\n", change.Permission,
				impact.People{Number: int64(change.Denied)})
		}
	}
}

func (out *Output) table(w io.Writer) {
	// A response that was lost has taken its counts with it.
	atLeast := ""
	if out.Changes.Incomplete {
		atLeast = "at least "
	}
	ids := atLeast + wording.CountOf(out.Subjects, "id")

	switch {
	case out.Subjects == 0 && out.Changes.Incomplete:
		fmt.Fprintf(w, "import %d was undone, but the number of changes is unknown\n", out.Number)
		return
	case out.Subjects == 0:
		fmt.Fprintf(w, "import %d was undone, but nothing changed: events shared with earlier "+
			"imports are kept\n", out.Number)
		return
	case out.Complete:
		fmt.Fprintf(w, "import %d was undone for %s\n", out.Number, ids)
	default:
		fmt.Fprintf(w, "import %d was partly undone (%s so far): run the command again to "+
			"finish\n", out.Number, ids)
	}

	fmt.Fprintf(w, "%s%s changed: %d now ALLOW, %d now DENY\n", atLeast,
		wording.CountOf(out.NowAllowed+out.NowDenied, "answer"), out.NowAllowed, out.NowDenied)
	out.printPermissions(w)

	if len(out.Later) == 0 {
		return
	}

	rows := ""
	if out.Later[0].Subject == "" {
		rows = ", in these rows of the list (numbered without headers)"
	}
	fmt.Fprintf(w, "later events still apply to %s%s:\n",
		wording.CountOf(len(out.Later), "id"), rows)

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
