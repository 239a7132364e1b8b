package importtablecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/backoffice/consenttable"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/lib/wording"
	"github.com/consentd/consentd/internal/rules/policy"
)

// comparison is the result of --compare. It counts one answer per person and permission.
type comparison struct {
	Tenant        string          `json:"tenant"`
	Rows          int             `json:"rows"`
	Skipped       int             `json:"skipped"`
	DoubtfulRows  int             `json:"doubtful_rows"`
	Compared      int             `json:"compared"`
	Disagreeing   int             `json:"disagreeing"`
	Disagreements []*disagreement `json:"disagreements"`

	// These answers neither agree nor disagree: see verdict.
	Unverified        int            `json:"unverified"`
	UnverifiedReasons map[string]int `json:"unverified_reasons"`
	Expired           int            `json:"expired"`
}

// disagreement counts the people with the same answer in the table and the same other decision.
type disagreement struct {
	Permission string    `json:"permission"`
	Table      string    `json:"table"`
	Decision   string    `json:"decision"`
	Reason     string    `json:"reason"`
	People     int       `json:"people"`
	Examples   []example `json:"examples"` // the first maxExamples, in order
}

// example is the location of a person's latest answer.
type example struct {
	File string `json:"file"`
	Line int    `json:"line"`
}

const maxExamples = 5

// compare prints where the server's decisions differ from the table.
func (j *job) compare(ctx context.Context, namesFiles bool) error {
	out := &comparison{
		Rows:              j.table.Rows,
		Skipped:           j.table.Skipped,
		DoubtfulRows:      j.table.DoubtfulRows,
		Disagreements:     []*disagreement{},
		UnverifiedReasons: map[string]int{},
		Tenant:            j.cli.Tenant(),
	}

	progress := j.cli.NewProgress()
	err := j.table.EachLatest(ctx, func(p *policy.Permission, batch []consenttable.Latest) error {
		progress.Renew(0, 0, func() string { return fmt.Sprint("compared ", out.Compared) })
		return out.check(ctx, j.server.Client, p, batch)
	})
	progress.Clear()
	if err != nil {
		return err
	}

	// A wrong ALLOW is the most urgent, and sorts first.
	slices.SortFunc(out.Disagreements, func(a, b *disagreement) int {
		return cmp.Or(cmp.Compare(a.Decision, b.Decision), cmp.Compare(a.Permission, b.Permission),
			cmp.Compare(a.Table, b.Table), cmp.Compare(a.Reason, b.Reason))
	})
	if err := j.cli.Print(out, func(w io.Writer) { out.table(w, namesFiles) }); err != nil {
		return err
	}

	// A damaged id agrees with its own record, so the result says nothing about its person.
	if err := errors.Join(j.placeholderIDs(), j.doubtfulIDs()); err != nil {
		return err
	}
	if out.Disagreeing > 0 {
		return cli.SilentExit(cli.ExitDenied)
	}
	return nil
}

// check compares a batch of answers with decisions that reflect all acknowledged writes.
func (out *comparison) check(
	ctx context.Context, server *client.Client, p *policy.Permission, batch []consenttable.Latest,
) error {
	ids := make([]string, len(batch))
	for i := range batch {
		ids[i] = batch[i].ID
	}

	segment := client.Segment{Permission: p.Name, Consistency: consent.Consistency{Full: true}}
	for chunk, err := range server.CheckSegment(ctx, segment, slices.Values(ids)) {
		if err != nil {
			return err
		}

		now := consent.TimeOf(time.Now())
		for i := range chunk.Asked() {
			latest, reason := &batch[i], chunk.Reason(i)
			if reason == 0 {
				return fmt.Errorf("%s: line %d: the server can't check this id: exclude the row",
					latest.File, latest.Line)
			}

			switch answer, result := judge(p, latest, reason, now); result {
			case disagrees:
				out.add(p.Name, answer, reason, example{latest.File, latest.Line})
			case unverified:
				out.Unverified++
				out.UnverifiedReasons[reason.String()]++
			case expired:
				out.Expired++
			}
		}
		out.Compared += len(chunk.Asked())
		batch = batch[len(chunk.Asked()):]
	}
	return nil
}

// add counts a person's disagreement.
func (out *comparison) add(permission, answer string, reason consent.Reason, where example) {
	at := slices.IndexFunc(out.Disagreements, func(d *disagreement) bool {
		return d.Permission == permission && d.Table == answer && d.Reason == reason.String()
	})
	if at < 0 {
		at = len(out.Disagreements)
		out.Disagreements = append(out.Disagreements, &disagreement{
			Permission: permission,
			Table:      answer,
			Decision:   cli.AllowText(reason.Allows()),
			Reason:     reason.String(),
		})
	}

	d := out.Disagreements[at]
	d.People++
	out.Disagreeing++

	d.Examples = append(d.Examples, where)
	slices.SortFunc(d.Examples, func(a, b example) int {
		return cmp.Or(cmp.Compare(a.File, b.File), a.Line-b.Line)
	})
	d.Examples = d.Examples[:min(len(d.Examples), maxExamples)]
}

func (out *comparison) table(w io.Writer, namesFiles bool) {
	if out.Disagreeing > 0 {
		fmt.Fprintln(w, "PERMISSION\tTABLE\tDECISION\tREASON\tPEOPLE\tLINES")
		for _, d := range out.Disagreements {
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%d\t%s\n", d.Permission, d.Table, d.Decision, d.Reason,
				d.People, d.lines(namesFiles))
		}
		fmt.Fprintln(w)
	}

	fmt.Fprintf(w, "rows:\t%d (%d skipped)\n", out.Rows, out.Skipped)
	printTenant(w, out.Tenant)
	fmt.Fprintf(w, "disagreements:\t%d of %s\n", out.Disagreeing,
		wording.CountOf(out.Compared, "decision"))
	fmt.Fprintf(w, "unverified:\t%s\n", out.unverifiedText())
	fmt.Fprintf(w, "expired:\t%s\n", wording.CountOf(out.Expired, "consent"))
	fmt.Fprintln(w, "not compared:\tpeople who are missing from the table")
}

func (out *comparison) unverifiedText() string {
	total := wording.CountOf(out.Unverified, "opt-out")
	if out.Unverified == 0 {
		return total
	}

	var counts []string
	for _, reason := range cli.ByCount(out.UnverifiedReasons) {
		counts = append(counts, fmt.Sprintf("%d %s", out.UnverifiedReasons[reason], reason))
	}
	return fmt.Sprintf("%s (%s)", total, strings.Join(counts, ", "))
}

func (d *disagreement) lines(namesFiles bool) string {
	var lines []string
	for _, e := range d.Examples {
		line := fmt.Sprint(e.Line)
		switch {
		case namesFiles && strings.ContainsFunc(e.File, unicode.IsControl):
			line = fmt.Sprintf("%q:%s", e.File, line)
		case namesFiles:
			line = e.File + ":" + line
		}
		lines = append(lines, line)
	}
	if d.People > len(lines) {
		lines = append(lines, "...")
	}
	return strings.Join(lines, ", ")
}
