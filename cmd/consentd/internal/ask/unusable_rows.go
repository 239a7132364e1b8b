package ask

import (
	"errors"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/consent"
)

// maxNamedRows is the number of unusable rows that get a message of their own.
const maxNamedRows = 10

// messenger prints messages on standard error.
type messenger interface {
	Messagef(format string, args ...any)
}

// unusableRows names the first rows of a list that can't be used, and counts all.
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

// reportRest says how many rows weren't named, and how to see them.
func (u *unusableRows) reportRest() {
	if rest := u.count - maxNamedRows; rest > 0 {
		u.to.Messagef("consentd: %s can't be used: 'consentd segment --out FILE.csv' writes the "+
			"reason for each", cli.CountOf(rest, "more row"))
	}
}

// refusedID returns the reason why a check refuses an id.
func refusedID(id string) error {
	if _, fault := consent.CheckableSubject(id, false); fault != "" {
		return errors.New("the id " + fault)
	}
	return nil
}
