package importtablecmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/consentd/consentd/cmd/internal/backoffice/consenttable"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/lib/wording"
	"github.com/consentd/consentd/internal/rules/policy"
)

// minSampledIDs is the number of opted-out ids below which all of them may simply be new.
const minSampledIDs = 20

// warnUnknownIDs warns if almost none of the opted-out ids has a record, which suggests a wrong id
// column. It must run before the import creates those records.
func (j *job) warnUnknownIDs(ctx context.Context) error {
	ids, err := j.table.OptedOutIDs(cli.SampleSize)
	if err != nil || len(ids) < minSampledIDs {
		return err
	}

	var sample cli.IDSample
	for _, id := range ids {
		sample.Add(id)
	}
	j.cli.ReportUnknownIDs(ctx, j.server.Client, &sample, cli.OptOutsHaveNoEffect)
	return nil
}

// warnStillRetracted warns about each opt-out that equals a retracted event. It reads the table's
// opt-outs again, because the import doesn't keep the rows that it has sent.
func (j *job) warnStillRetracted() error {
	if len(j.retracted) == 0 {
		return nil
	}

	for row, err := range j.table.Events(consenttable.No) {
		if err != nil {
			return err
		}
		retracted := j.retracted[row.GetRow()]
		for _, text := range j.cli.RetractionWarnings(row.GetEvents(), retracted) {
			j.cli.Messagef("consentd: warning: %s", text)
		}
	}
	return nil
}

// stillRetracted returns an error if an opt-out had no effect. It fails the command only after the
// other rows are written.
func (j *job) stillRetracted() error {
	if len(j.retracted) == 0 {
		return nil
	}
	return fmt.Errorf("the other rows were written, but the opt-out in %s stays retracted: run "+
		"the command in its warning, or remove the row from the export",
		wording.CountOf(len(j.retracted), "row"))
}

// uncoveredOptOuts returns an error if opt-outs from a retired permission miss its successor.
func (j *job) uncoveredOptOuts() error {
	var errs []error
	for _, name := range cli.ByCount(j.uncovered) {
		rows := wording.CountOf(j.uncovered[name], "row")
		errs = append(errs, fmt.Errorf("the table was written, but the policy no longer declares "+
			"%q, and the opt-out in %s may be meant for a permission that replaces it: import "+
			"the opt-outs for that permission too", name, rows))
	}
	if len(errs) == 0 {
		return nil
	}
	return &cli.ExitError{Code: cli.ExitUncovered, Err: errors.Join(errs...)}
}

// warnExpired warns about the people whose latest answer is an expired consent.
func (j *job) warnExpired(ctx context.Context) error {
	hasLifetime := slices.ContainsFunc(j.out.Permissions, func(c consenttable.Counts) bool {
		return j.policy.Permission(c.Permission).ExpiresAfter > 0
	})
	if !hasLifetime && j.layout.ExpiresAt == "" {
		return nil
	}

	now := consent.TimeOf(time.Now())
	byTable, byPolicy := map[string]int{}, map[string]int{}
	err := j.table.EachLatest(ctx, func(p *policy.Permission, batch []consenttable.Latest) error {
		for _, latest := range batch {
			switch {
			case latest.Answer != consenttable.Yes:
			case latest.HasEnded(now):
				byTable[p.Name]++
			case isTooOld(p, now-latest.At):
				byPolicy[p.Name]++
			}
		}
		return nil
	})
	if err != nil {
		return err
	}

	warn := func(counts map[string]int, cause string) {
		for _, name := range cli.ByCount(counts) {
			j.cli.Messagef("consentd: warning: %s to %s already expired under %s",
				wording.CountOf(counts[name], "consent"), name, cause)
		}
	}
	warn(byPolicy, "the policy's expires_after")
	warn(byTable, "--expires-at")
	return nil
}

// warnIneffective prints a warning for imported consents that won't allow their permission. Such a
// consent may still override an opt-out.
func (j *job) warnIneffective() {
	for _, counts := range j.out.Permissions {
		if reason := j.whyIneffective(counts.Permission); reason != "" && counts.Consents > 0 {
			j.cli.Messagef("consentd: warning: %s to %s won't allow its use: %s",
				wording.CountOf(counts.Consents, "consent"), counts.Permission, reason)
		}
	}

	if !j.table.HasUndated || j.layout.UpdatedAt == "" {
		return
	}
	remedy := fmt.Sprintf("If %q is the time of the answer, as in a log, use --chosen-at instead. "+
		"If a person has several accounts, merge them as in docs/migrate.md", j.layout.UpdatedAt)
	switch {
	case j.out.DryRun:
		j.cli.Messagef("consentd: note: with --updated-at, an imported consent never overrides "+
			"an opt-out. %s",
			remedy)
	case j.out.Consents.Superseded > 0:
		j.cli.Messagef("consentd: warning: consents in %s have no effect: with --updated-at, "+
			"consents never override opt-outs, even earlier ones. %s",
			wording.CountOf(j.out.Consents.Superseded, "row"), remedy)
	}
}

// whyIneffective explains why the table's consents to the named permission can't allow it under the
// policy. It returns "" if they may allow it.
func (j *job) whyIneffective(name string) string {
	permission := j.policy.Permission(name)

	// Under a legitimate interest, a dated consent overrides an earlier opt-out.
	hasTimes := j.layout.ChosenAt != "" || j.layout.GrantedAt != "" || j.layout.ExpiresAt != ""
	affectsOtherBases := hasTimes && slices.ContainsFunc(permission.Bases, honorsOptOuts)

	switch {
	case !permission.HasBasis(consent.BasisConsent) && !affectsOtherBases:
		return "its bases in the policy don't include consent"
	case j.layout.Evidence.NoticeVersion < permission.NoticeMin:
		return fmt.Sprintf("the policy requires notice version %d or later", permission.NoticeMin)
	case permission.DoubleOptIn && !j.layout.Confirmed:
		return "the policy requires a double opt-in. If all of them were confirmed, add --confirmed"
	}
	return ""
}

// honorsOptOuts reports whether a withdrawal denies a basis.
func honorsOptOuts(basis consent.Basis) bool {
	return basis != consent.BasisContract && basis != consent.BasisLegalObligation &&
		basis != consent.BasisVitalInterest
}
