package importtable

import (
	"fmt"
	"io"
	"slices"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/consenttable"
	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// output is the result of import-table. A dry run reports only the table's contents.
type output struct {
	DryRun bool `json:"dry_run"`
	consenttable.Contents

	OptOuts  *results `json:"opt_outs,omitempty"`
	Consents *results `json:"consents,omitempty"`
	Revision string   `json:"revision,omitempty"`
	Number   uint64   `json:"number,omitempty"` // for --undo
}

// results counts rows by effect. A row counts as written if it changed any of its permissions.
type results struct {
	Written    int `json:"written"`
	Unchanged  int `json:"unchanged"`
	Superseded int `json:"superseded"`
}

func (r *results) add(result *consentv1.ImportRowResult) {
	effects := result.GetEffects()
	has := func(effect consentv1.Effect) bool { return slices.Contains(effects, effect) }

	switch {
	case result.GetStatus() != nil: // a rejection fails the import
	case has(consentv1.Effect_EFFECT_APPLIED), has(consentv1.Effect_EFFECT_UNCOVERED):
		r.Written++
	case has(consentv1.Effect_EFFECT_SUPERSEDED):
		r.Superseded++
	default:
		r.Unchanged++
	}
}

func (r *results) rows() int { return r.Written + r.Unchanged + r.Superseded }

func (r *results) String() string {
	return fmt.Sprintf("%d written, %d unchanged, %d superseded",
		r.Written, r.Unchanged, r.Superseded)
}

func (out *output) table(w io.Writer) {
	fmt.Fprintln(w, "PERMISSION\tCONSENTS\tOPT-OUTS\tUNANSWERED")
	for _, p := range out.Permissions {
		fmt.Fprintf(w, "%s\t%d\t%d\t%d\n", p.Permission, p.Consents, p.OptOuts, p.Unanswered)
	}

	fmt.Fprintf(w, "\nrows:\t%d (%d skipped)\n", out.Rows, out.Skipped)
	if out.DryRun {
		fmt.Fprintln(w, "dry run:\tvalidation passed, nothing was written")
		return
	}

	fmt.Fprintf(w, "rows with opt-outs:\t%s\nrows with consents:\t%s\n", out.OptOuts, out.Consents)
	switch {
	case out.Revision == "": // no consents or opt-outs to import
	case out.Number == 0:
		fmt.Fprintf(w, "revision:\t%s\nimport:\tcan't be undone, because a disk is nearly full "+
			"or a backup is being restored\n", out.Revision)
	default:
		fmt.Fprintf(w, "revision:\t%s\nimport:\t%d (to undo it, add --undo %[2]d)\n", out.Revision,
			out.Number)
	}
}

// warn prints a warning for imported consents that won't take effect.
func (j *job) warn() {
	for _, counts := range j.out.Permissions {
		if reason := j.whyIneffective(counts.Permission); reason != "" && counts.Consents > 0 {
			j.cli.Messagef("consentd: warning: %s to %s will have no effect: %s",
				cli.CountOf(counts.Consents, "consent"), counts.Permission, reason)
		}
	}

	if !j.table.HasUndated || j.layout.UpdatedAt == "" {
		return
	}
	remedy := fmt.Sprintf("If %q is the time of the answer, as in a log, use --chosen-at instead",
		j.layout.UpdatedAt)
	switch {
	case j.out.DryRun:
		j.cli.Messagef("consentd: note: with --updated-at, an imported consent never overrides "+
			"an opt-out. %s",
			remedy)
	case j.out.Consents.Superseded > 0:
		j.cli.Messagef("consentd: warning: consents in %s have no effect: with --updated-at, "+
			"consents never override opt-outs, even earlier ones. %s",
			cli.CountOf(j.out.Consents.Superseded, "row"), remedy)
	}
}

// whyIneffective explains why the table's consents to the named permission have no effect under the
// policy. It returns "" if they may take effect.
func (j *job) whyIneffective(name string) string {
	permission := j.policy.Permission(name)

	switch {
	case !slices.Contains(permission.Bases, consent.BasisConsent):
		return "its bases in the policy don't include consent"
	case j.layout.Evidence.NoticeVersion < permission.NoticeMin:
		return fmt.Sprintf("the policy requires notice version %d or later", permission.NoticeMin)
	case permission.DoubleOptIn && !j.layout.Confirmed:
		return "the policy requires a double opt-in. If all of them were confirmed, add --confirmed"
	}
	return ""
}
