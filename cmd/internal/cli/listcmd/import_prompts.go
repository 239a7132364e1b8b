package listcmd

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/lists"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// listPrompter implements the interactive prompts about a list.
type listPrompter struct {
	cli   *cli.Context
	in    *bufio.Reader
	flags *listFlags // updated with the answers
	paths []string
}

// errUnanswered is returned when the user aborts the prompts.
var errUnanswered = errors.New("prompts were left unanswered, so nothing was recorded: run " +
	"the command again to answer the rest")

// ask takes the result of lists.Open, and prompts for whatever is missing: the list's origin, the
// id column, the meaning of other columns, and the time and proof of the consents. It returns the
// list, reopened with the answers.
func (s *listPrompter) ask(
	ctx context.Context, list *lists.Reader, err error,
) (*lists.Reader, error) {
	if s.lacksOrigin(err) {
		list, err = s.askForOrigin(ctx, list)
	}

	if why, ok := errors.AsType[*lists.RowError](err); ok && len(why.Columns()) > 1 {
		if err := s.askForContacts(ctx, why.Columns()); err != nil {
			return nil, err
		}
		list, err = lists.Open(s.paths, s.flags.options)
	}
	if err != nil {
		return nil, err
	}

	// Loop, because the user's answers can raise new questions.
	for len(list.Choices()) > 0 {
		if err := s.askAboutFiles(ctx, list); err != nil {
			return nil, errors.Join(err, list.Close())
		}
		if list, err = s.reopen(list); err != nil {
			return nil, err
		}
	}

	// Ask for proof only if the list's consents will be imported.
	options := &s.flags.options
	if options.DenialsOnly || options.IsBought() || s.flags.proofAsked {
		return list, nil
	}
	s.flags.proofAsked = true
	given, err := s.askForProof(ctx, list)
	if err != nil {
		return nil, errors.Join(err, list.Close())
	}
	if given {
		return s.reopen(list)
	}
	return list, nil
}

// lacksOrigin reports whether to prompt for the list's origin. openErr is the error from
// lists.Open.
func (s *listPrompter) lacksOrigin(openErr error) bool {
	// The prompts may resolve a RowError. Any other error is fatal.
	_, isRowError := errors.AsType[*lists.RowError](openErr)
	if openErr != nil && !isRowError {
		return false
	}

	options := &s.flags.options
	return options.Method == 0 && !options.DenialsOnly && !s.flags.proofAsked
}

func (s *listPrompter) reopen(list *lists.Reader) (*lists.Reader, error) {
	if err := list.Close(); err != nil {
		return nil, err
	}
	return lists.Open(s.paths, s.flags.options)
}

// askForOrigin asks whether the list is bought, and reopens it. list may be nil. The origin isn't
// saved in the answers file, because a bought list may have the same columns as the user's own.
func (s *listPrompter) askForOrigin(
	ctx context.Context, list *lists.Reader,
) (*lists.Reader, error) {
	s.cli.Messagef("\nWhere does this list come from?\n  1  From our own forms, shop or events\n" +
		"  2  From a third party, such as an agency (grants no consents)")
	var typed string
	var err error
	if list != nil {
		err = list.Close()
	}
	for err == nil && typed != "1" && typed != "2" {
		typed, err = s.readLine(ctx, "Type 1 or 2: ")
	}
	if err != nil {
		return nil, err
	}
	if o := &s.flags.options; typed == "2" {
		o.Method = consentv1.Method_METHOD_BOUGHT_LIST
		o.IgnoreBought = !slices.ContainsFunc(append(slices.Collect(maps.Values(o.ListRows)), o.AllRows),
			func(kind consentv1.EventKind) bool { return event.Kind(kind).IsDenial() })
	}
	return lists.Open(s.paths, s.flags.options)
}

// readLine prompts for a line, and returns it trimmed. It returns errUnanswered on Ctrl-C or EOF.
func (s *listPrompter) readLine(ctx context.Context, prompt string) (string, error) {
	fmt.Fprint(s.cli.Stderr, cli.PlainText(prompt))
	type line struct {
		text string
		err  error
	}
	next := make(chan line, 1)
	go func() { // leaks on cancellation, because a terminal read can't be interrupted
		text, err := s.in.ReadString('\n')
		next <- line{text, err}
	}()
	select {
	case l := <-next:
		if errors.Is(l.err, io.EOF) {
			s.cli.Messagef("")
			l.err = errUnanswered
		}
		return strings.TrimSpace(l.text), l.err
	case <-ctx.Done():
		s.cli.Messagef("")
		return "", errUnanswered
	}
}

// parseNumbers parses a selection such as "1, 3-5" into zero-based indexes less than most.
func parseNumbers(text string, most int) (found []int, err error) {
	if text == "rest" {
		return nil, nil
	}

	isSeparator := func(c rune) bool { return c == ' ' || c == ',' }
	for part := range strings.FieldsFuncSeq(text, isSeparator) {
		first, last, ok := parseRange(part)
		if !ok || first < 1 || last > most {
			return nil, fmt.Errorf("invalid selection %q: use numbers from 1 to %d", part, most)
		}
		for n := first; n <= last; n++ {
			found = append(found, n-1)
		}
	}
	return found, nil
}

// parseRange reads an ascending range such as "3-5", or a single number.
func parseRange(text string) (first, last int, ok bool) {
	from, to, isRange := strings.Cut(text, "-")
	first, err := strconv.Atoi(from)
	if err != nil {
		return 0, 0, false
	}
	if !isRange {
		return first, first, true
	}

	last, err = strconv.Atoi(to)
	return first, last, err == nil && first <= last
}

// askForContacts prompts for the id column. If the user selects several, they belong to different
// people, and are imported one after the other.
func (s *listPrompter) askForContacts(ctx context.Context, names []string) error {
	s.cli.Messagef("\nWhich column has the contacts?")
	for i, name := range names {
		s.cli.Messagef("  %d  %s", i+1, cli.OneLine(name))
	}
	s.cli.Messagef("An opt-out applies to all addresses in the same row.")
	if s.flags.readsSeveral {
		s.cli.Messagef("If the columns belong to different people, enter all their numbers (such " +
			"as 1 2)\nto import each column separately.")
	}

	for {
		typed, err := s.readLine(ctx, "Number (Enter for 1): ")
		if err != nil {
			return err
		}

		chosen, err := parseNumbers(cmp.Or(typed, "1"), len(names))
		isTooMany := len(chosen) > 1 && !s.flags.readsSeveral
		if err != nil || len(chosen) == 0 || isTooMany {
			s.cli.Messagef("enter a number from 1 to %d", len(names))
			continue
		}

		s.chooseContacts(names, chosen)
		return nil
	}
}

// chooseContacts makes the first column that the user chose the id column. The other chosen columns
// are queued, to be imported one by one afterwards.
func (s *listPrompter) chooseContacts(names []string, chosen []int) {
	options := &s.flags.options
	options.Column = names[chosen[0]]
	if len(chosen) == 1 {
		return
	}

	// The columns belong to different people, so they must not share opt-outs.
	if options.ColumnMeanings == nil {
		options.ColumnMeanings = map[string]string{}
	}
	for _, at := range chosen {
		options.ColumnMeanings[names[at]] = "nothing"
	}

	for _, at := range chosen[1:] {
		s.flags.otherContacts = append(s.flags.otherContacts, names[at])
	}
}
