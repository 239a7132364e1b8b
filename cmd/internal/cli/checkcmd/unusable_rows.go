package checkcmd

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/tableflags"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/api/checkcore"
	"github.com/consentd/consentd/internal/lib/wording"
	"github.com/consentd/consentd/internal/table"
	"github.com/consentd/consentd/internal/table/idcell"
	"github.com/consentd/consentd/internal/table/rowerr"
)

// maxNamedRows is the maximum number of unusable rows that are reported individually.
const maxNamedRows = 10

var errOtherRow = errors.New("can't check all opt-outs: the server rejected the id, or another " +
	"row of this person is invalid")

// messenger prints messages on standard error.
type messenger interface {
	Messagef(format string, args ...any)
}

// unusableRows counts a list's unusable rows, and reports the first few.
type unusableRows struct {
	to    messenger
	count int
	named int // the rows that were reported

	isShared map[string]bool // the ids with too many aliases, by personKey
}

func (u *unusableRows) add(file string, line int, err error) {
	u.count++
	if u.named < maxNamedRows {
		u.name(file, line, err)
	}
}

// addShared counts a row whose id has too many aliases, and reports the first row of each such id.
func (u *unusableRows) addShared(file string, line int, subject string) {
	u.count++
	if u.isShared == nil {
		u.isShared = map[string]bool{}
	}
	if key := personKey(subject); !u.isShared[key] {
		u.isShared[key] = true
		u.name(file, line, checkcore.ErrTooManyAliases)
	}
}

func (u *unusableRows) name(file string, line int, err error) {
	u.named++
	u.to.Messagef("%s:%d: %s", file, line, err)
}

// reportRest prints the number of unreported rows, and how to see them.
func (u *unusableRows) reportRest() {
	if rest := u.count - u.named; rest > 0 {
		u.to.Messagef("consentd: skipped %s with errors. For details, run "+
			"'consentd segment --only all --out FILE.csv'", wording.CountOf(rest, "more row"))
	}
}

// rowProblem returns the reason why a row can't be checked with all its aliases, or nil.
func rowProblem(row *table.Row) error {
	if row.Err != nil {
		return row.Err
	}

	err := refusedID(row.Subject)
	for _, id := range row.AlsoKnownAs {
		err = cmp.Or(err, refusedID(id))
	}
	return err
}

// lacksID reports whether an unusable row has no id at all, as opposed to an unreadable one.
func (r *segmentRow) lacksID() bool {
	// A JSON export without any key, such as [], is read as a list with one id per line.
	isEmptyJSON := r.subject != "" && strings.Trim(r.subject, "[]{}, ") == ""

	why, found := errors.AsType[*rowerr.Error](r.err)
	return isEmptyJSON || (found && why.Reason() == rowerr.NoSubject)
}

// refusedID returns an error if the server would reject the id.
func refusedID(id string) error {
	if _, fault := consent.CheckableSubject(id, false); fault != "" {
		return errors.New("the id " + fault)
	}
	return nil
}

// checkUnsplit returns an error if the ids of a table appear to be lines with several fields, such
// as 411#F. Only the records tell such a line from an id: a field has one, and no line has.
func checkUnsplit(
	ctx context.Context, c *cli.Context, server *client.Client, list *table.Reader,
) error {
	if !list.MayBeUnsplit() {
		return nil
	}

	var lines, fields cli.IDSample
	rows, split, isCertain := 0, 0, false
	for ; rows < cli.SampleSize; rows++ {
		row, err := list.Next()
		if err != nil {
			break // the rows are read again, and then fail in the same way
		}
		found := idcell.Fields(subjectid.Restored(row.Subject))
		if row.Err != nil || found == nil {
			continue
		}

		split++
		isCertain = isCertain || idcell.IsJoinedByColons(row.Subject)
		lines.Add(row.Subject)
		for _, field := range found {
			fields.Add(field)
		}
	}

	mayBeUnsplit := isCertain || 2*split >= rows && c.KnowsAny(ctx, server, &fields)
	if mayBeUnsplit && !c.KnowsAny(ctx, server, &lines) {
		return tableflags.Advise(rowerr.Needs(rowerr.OptionSeparator, rowerr.SeveralSubjects,
			"the ids appear to contain several fields, such as an id and a rating"))
	}
	return list.Reset()
}
