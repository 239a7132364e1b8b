package listcmd

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/backoffice/importer"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/rules/impact"
	"github.com/consentd/consentd/lists"
)

// compareAnswers finds the decisions that the import would change, in a second pass after the dry
// run. It returns apierrors.ErrOldServer. Other errors only leave the result incomplete.
func (i *importRun) compareAnswers(
	ctx context.Context, server *client.Client,
) (*importer.Changes, error) {
	i.progress.Wait("comparing the answers")
	defer i.progress.Clear()

	options := importer.Options{Tenant: i.cli.NamedTenant()}
	ctx = cli.ExtraCall(ctx)
	changes, err := importer.Compare(ctx, server, i.list, options, func(*lists.Row) {})
	if errors.Is(err, apierrors.ErrOldServer) {
		return nil, err
	}
	return changes, nil
}

// printChanges prints how many people a dry run would allow or deny, for each permission.
func printChanges(w io.Writer, changes *importer.Changes) {
	if changes == nil {
		return
	}

	for _, change := range changes.Permissions {
		if change.Allowed > 0 {
			fmt.Fprintf(w, "%s: %s would become allowed%s\n", change.Permission,
				impact.People{Number: int64(change.Allowed)}, optedOutText(change))
		}
		if change.Denied > 0 {
			fmt.Fprintf(w, "%s: %s would no longer be allowed\n", change.Permission,
				impact.People{Number: int64(change.Denied)})
		}
	}

	switch {
	case changes.Incomplete:
		fmt.Fprintln(w, "warning: the list of changes may be incomplete. A full comparison "+
			"requires the check or read role, a file as input, and valid rows")
	case len(changes.Permissions) == 0:
		fmt.Fprintln(w, "no answer would change")
	}
}

// optedOutText returns a line suffix with the number of newly allowed people who had opted out.
func optedOutText(change importer.Change) string {
	switch {
	case change.OptedOut == 0:
		return ""
	case change.Allowed == 1:
		return ", who had opted out"
	default:
		return fmt.Sprintf("; %d of them had opted out", change.OptedOut)
	}
}
