package check

import (
	"errors"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/consent"
)

// maxNamedRows is the maximum number of unusable rows that are reported individually.
const maxNamedRows = 10

// messenger prints messages on standard error.
type messenger interface {
	Messagef(format string, args ...any)
}

// unusableRows counts a list's unusable rows, and reports the first few.
type unusableRows struct {
	to    messenger
	count int
}

func (u *unusableRows) add(file string, line int, err error) {
	u.count++
	if u.count <= maxNamedRows {
		u.to.Messagef("%s:%d: %s", file, line, err)
	}
}

// reportRest prints the number of unreported rows, and how to see them.
func (u *unusableRows) reportRest() {
	if rest := u.count - maxNamedRows; rest > 0 {
		u.to.Messagef("consentd: skipped %s with errors. For details, run "+
			"'consentd segment --out FILE.csv'", cli.CountOf(rest, "more row"))
	}
}

// refusedID returns an error if the server would reject the id.
func refusedID(id string) error {
	if _, fault := consent.CheckableSubject(id, false); fault != "" {
		return errors.New("the id " + fault)
	}
	return nil
}
