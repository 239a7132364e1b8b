package checkcmd

import (
	"cmp"
	"errors"
	"strings"

	"github.com/consentd/consentd/cmd/internal/backoffice/listaudit"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/lib/wording"
	"github.com/consentd/consentd/lists"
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

	sharedIDs listaudit.SharedIDs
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
	if !u.sharedIDs.IsRepeat(subject, listaudit.ErrTooManyAliases) {
		u.name(file, line, listaudit.ErrTooManyAliases)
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
func rowProblem(row *lists.Row) error {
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

	why, found := errors.AsType[*lists.RowError](r.err)
	return isEmptyJSON || (found && why.Reason() == "NO_SUBJECT")
}

// refusedID returns an error if the server would reject the id.
func refusedID(id string) error {
	if _, fault := consent.CheckableSubject(id, false); fault != "" {
		return errors.New("the id " + fault)
	}
	return nil
}
