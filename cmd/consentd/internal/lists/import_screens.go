package lists

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/lists"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// listScreens asks on a terminal what a list means.
type listScreens struct {
	cli   *cli.Context
	in    *bufio.Reader
	flags *listFlags // their options get the answers
	paths []string
}

// errUnanswered is returned when the user ends the questions.
var errUnanswered = errors.New("some questions have no answer, so nothing was recorded: run " +
	"the command again to answer the rest")

// ask takes a list, or the error of opening it. It asks for the origin of the list, the column of
// the contacts, the meaning of other columns, and the time and proof of the consents, if they are
// missing. It returns the list with the answers.
func (s *listScreens) ask(
	ctx context.Context, list *lists.Reader, err error,
) (*lists.Reader, error) {
	var why *lists.RowError
	if o := &s.flags.options; (err == nil || errors.As(err, &why)) && o.Method == 0 &&
		!o.DenialsOnly && !s.flags.proofAsked {
		list, err = s.askForOrigin(ctx, list)
	}
	if errors.As(err, &why) && len(why.Columns()) > 1 {
		if err = s.askForContacts(ctx, why.Columns()); err == nil {
			list, err = lists.Open(s.paths, s.flags.options)
		}
	}
	if err != nil {
		return nil, err
	}
	for err == nil && len(list.Choices()) > 0 { // answers can lead to further questions
		for rest := list.SharedChoices(); len(rest) > 0 && err == nil; {
			n := 1
			for n < len(rest) && rest[n].File == rest[0].File {
				n++
			}
			err, rest = s.askAboutFile(ctx, list, rest[:n]), rest[n:]
		}
		if err == nil {
			list, err = s.reopen(list)
		}
	}
	if o := &s.flags.options; err == nil && !o.DenialsOnly && !o.IsBought() && !s.flags.proofAsked {
		s.flags.proofAsked = true
		var given bool
		if given, err = s.askForProof(ctx, list); given && err == nil {
			return s.reopen(list)
		}
	}
	if err != nil && list != nil {
		err = errors.Join(err, list.Close())
	}
	return list, err
}

func (s *listScreens) reopen(list *lists.Reader) (*lists.Reader, error) {
	if err := list.Close(); err != nil {
		return nil, err
	}
	return lists.Open(s.paths, s.flags.options)
}

// askForOrigin asks whether the list is bought, and opens it again. The list may be nil. The
// answers file doesn't keep the origin, because an agency's list may have the columns of an own
// one.
func (s *listScreens) askForOrigin(ctx context.Context, list *lists.Reader) (*lists.Reader, error) {
	s.cli.Messagef("\nWhere does this list come from?\n  1  From our own forms, shop or events\n" +
		"  2  From somebody else, such as an agency: it allows nobody")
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
			func(kind consentv1.EventKind) bool { return consent.EventKind(kind).IsDenial() })
	}
	return lists.Open(s.paths, s.flags.options)
}

// readLine returns the next line without its end. It returns errUnanswered after Ctrl-C and at the
// end of the input.
func (s *listScreens) readLine(ctx context.Context, prompt string) (string, error) {
	fmt.Fprint(s.cli.Stderr, cli.PlainText(prompt))
	type line struct {
		text string
		err  error
	}
	next := make(chan line, 1)
	go func() { // it stays if the context ends, because nothing ends the reading of a terminal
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

// parseNumbers returns the indexes in a text such as "1, 3-5". Each is below most.
func parseNumbers(text string, most int) (found []int, err error) {
	if text == "rest" {
		return nil, nil
	}
	for part := range strings.FieldsFuncSeq(text, func(c rune) bool { return c == ' ' || c == ',' }) {
		from, to, isRange := strings.Cut(part, "-")
		first, err := strconv.Atoi(from)
		last := first
		if isRange && err == nil {
			last, err = strconv.Atoi(to)
		}
		if err != nil || first < 1 || last > most || first > last {
			return nil, fmt.Errorf("%q is no number from 1 to %d", part, most)
		}
		for n := first; n <= last; n++ {
			found = append(found, n-1)
		}
	}
	return found, nil
}

// askForContacts asks which columns the list is about. Several belong to different people, and are
// read one after the other.
func (s *listScreens) askForContacts(ctx context.Context, names []string) error {
	s.cli.Messagef("\nWhich column has the contacts?")
	for i, name := range names {
		s.cli.Messagef("  %d  %s", i+1, cli.OneLine(name))
	}
	s.cli.Messagef("An opt-out in a row applies to its other addresses too.")
	if s.flags.readsSeveral {
		s.cli.Messagef("If they belong to different people, type all numbers, such as 1 2: then " +
			"each column is\nread on its own.")
	}
	for {
		typed, err := s.readLine(ctx, "Number (Enter for 1): ")
		if err != nil {
			return err
		}
		chosen, err := parseNumbers(cmp.Or(typed, "1"), len(names))
		if err != nil || len(chosen) == 0 || len(chosen) > 1 && !s.flags.readsSeveral {
			s.cli.Messagef("type a number from 1 to %d", len(names))
			continue
		}
		o := &s.flags.options
		o.Column = names[chosen[0]]
		if len(chosen) > 1 && o.ColumnMeanings == nil {
			o.ColumnMeanings = map[string]string{}
		}
		for i, at := range chosen {
			if len(chosen) > 1 {
				o.ColumnMeanings[names[at]] = "nothing"
			}
			if i > 0 {
				s.flags.otherContacts = append(s.flags.otherContacts, names[at])
			}
		}
		return nil
	}
}

// meaningLine is a line of a screen: a column, or a text in it.
type meaningLine struct {
	name, values, readAs string
	meaning              lists.Answer
	isSet                bool          // by the user, or by what the words say
	hasNo                bool          // some people said no, and others yes
	isDenial             bool          // by its name, a yes is an opt-out
	texts                []meaningLine // of a column
	isLong               bool          // not all texts are in values
	isRest               bool          // it represents texts that aren't shown
	namesOther           bool          // it names another channel
}

// eachText is the meaning of a column if the next screen asks about each of its texts.
const eachText lists.Answer = "texts"

// text describes the meaning of a line in the words of a channel.
func (l *meaningLine) text(permission string) string {
	_, channel, _ := strings.Cut(permission, "/")
	what := cmp.Or(map[string]string{"email": "mail", "phone": "calls", "post": "letters"}[channel],
		"contact")
	who := ""
	if l.hasNo {
		who = "yes: "
	}
	return cmp.Or(map[lists.Answer]string{
		lists.AsRead:        cmp.Or(l.readAs, "as it was read"),
		lists.WantsMail:     who + "wants " + what,
		lists.ConfirmedMail: who + "wants " + what + ", confirmed",
		lists.WantsNoMail:   who + "wants no " + what,
		lists.LeftOut:       "left out",
		lists.Unanswered:    "?",
		lists.DeniesOther:   "no, but only to what it names",
		eachText:            "asked next",
		"":                  "yes: says nothing, no: wants no " + what,
	}[l.meaning], "says nothing")
}

func newLine(c *lists.Choice) meaningLine {
	column := meaningLine{
		name: cli.OneLine(c.Column), readAs: c.ReadAs, meaning: c.Proposal,
		isDenial: c.Proposal == lists.WantsNoMail,
	}
	column.isSet = column.isDenial || c.ReadAs != "" || c.Proposal == "" // rest skips opt-outs
	for _, one := range c.Texts() {
		q := one.Questions[0]
		text := meaningLine{name: fmt.Sprintf("%s (%d)", cli.OneLine(q.Value), q.Rows),
			namesOther: q.Proposal == lists.DeniesOther, isRest: q.Value == lists.OtherTexts,
			meaning: one.Proposal, isSet: q.Proposal != "" || q.IsNo() || c.ReadAs != ""}
		switch {
		case c.ReadAs != "":
			text.meaning = lists.AsRead
		case q.IsNo() && column.isDenial && !c.HasRemarks:
			text.meaning = lists.SaysNothing
		case q.IsNo():
			text.meaning = lists.WantsNoMail
		case q.Value == lists.OtherTexts:
			text.meaning = lists.LeftOut
		}
		if len(q.Examples) > 0 {
			text.values = cli.OneLine(q.Examples[0])
		}
		column.texts = append(column.texts, text)
		column.hasNo = column.hasNo || len(c.Questions) > 1 && !c.HasRemarks && q.IsNo()
		const widest = 60
		switch more := len(c.Questions) - len(column.texts) + 1; {
		case column.isLong:
		case column.values != "" && len(column.values)+len(text.name) > widest:
			column.values, column.isLong = fmt.Sprintf("%s, %d more", column.values, more), true
		default:
			column.values = strings.TrimPrefix(column.values+", "+text.name, ", ")
		}
	}
	switch {
	case c.HasRemarks && len(column.texts) > 1:
		column.meaning = eachText
	case c.HasRemarks:
		text := column.texts[0]
		column.meaning, column.isSet, column.isRest = text.meaning, text.isSet, text.isRest
		column.namesOther = text.namesOther
		if text.values != "" {
			column.values = strings.TrimSuffix(text.name, ")") + ", " + text.values + ")"
		}
	case c.ReadAs == "" && column.isLong: // the next screen shows the other values
		for i := range column.texts {
			if text := &column.texts[i]; !text.isSet && c.Proposal != "" {
				text.meaning = c.Proposal
			}
		}
		column.meaning = eachText
	}
	return column
}

// set gives a line the meaning that the user typed. If a column has texts that the screen doesn't
// show, the next one shows them with that meaning.
func (l *meaningLine) set(word string) error {
	meaning, known := map[string]lists.Answer{"yes": lists.WantsMail, "confirmed": lists.ConfirmedMail,
		"no": lists.WantsNoMail, "reversed": lists.WantsNoMail, "nothing": lists.SaysNothing,
		"other": lists.DeniesOther,
		"out":   lists.LeftOut, "texts": eachText, "read": lists.AsRead}[word]
	isWhole := meaning == lists.SaysNothing || meaning == lists.LeftOut || meaning == eachText
	switch {
	case !known, word == "read" && l.readAs == "", word == "other" && !l.namesOther,
		word == "reversed" && !l.hasNo,
		word == "texts" && len(l.texts) == 0:
		return fmt.Errorf("%q is not a meaning of %s", word, l.name)
	case l.readAs != "" && !isWhole && word != "read":
		return fmt.Errorf("%s was read as %s: type nothing, out, or texts to change what single "+
			"values mean", l.name, l.readAs)
	case l.isRest && word != "no" && word != "out":
		return errors.New("other texts, which aren't shown, can only be no or out")
	case word == "no" && l.hasNo && !l.isDenial && !l.isLong:
		meaning = "" // and who said yes isn't concerned
	case l.readAs == "" && meaning != eachText && (l.isLong || l.meaning == eachText):
		if word == "no" && l.hasNo && !l.isDenial {
			word = "nothing"
		}
		for i := range l.texts {
			if text := &l.texts[i]; !text.isSet && text.set(word) == nil {
				text.isSet = false
			}
		}
		meaning = eachText
	}
	l.meaning, l.isSet = meaning, true
	return nil
}

// askAboutFile asks what the columns of a file mean, and then what each text in remarks means.
func (s *listScreens) askAboutFile(
	ctx context.Context, list *lists.Reader, choices []lists.Choice,
) error {
	const (
		fewTexts = 12  // on the screen of the columns
		longest  = 100 // texts on a screen of their own
	)
	var shown []lists.Choice
	var columns []meaningLine
	for _, c := range choices {
		each := []lists.Choice{c}
		if c.HasRemarks && len(c.Questions) <= fewTexts {
			each = c.Texts()
		}
		for i := range each {
			shown, columns = append(shown, each[i]), append(columns, newLine(&each[i]))
		}
	}
	for isDone := false; !isDone; {
		title := cli.OneLine(choices[0].File)
		if same := len(choices[0].Files); same > 0 {
			title += fmt.Sprintf(" and %d more with the same columns", same)
		}
		title += ": what do these columns say?"
		_, err := s.askForMeanings(ctx, title, columns, true)
		isDone = err == nil
		for i := range columns {
			title := columns[i].name + ": what do these texts say?"
			for screen := range slices.Chunk(columns[i].texts, longest) {
				if isDone && columns[i].meaning == eachText {
					isDone, err = s.askForMeanings(ctx, title, screen, false)
				}
			}
		}
		if err != nil {
			return err
		}
	}
	for i, c := range shown {
		if columns[i].meaning != eachText {
			s.flags.options.Answers.Choose(list, c, columns[i].meaning)
			continue
		}
		if c.ReadAs != "" {
			s.flags.options.Answers.Choose(list, c, lists.AsRead)
		}
		for j, q := range c.Questions {
			if meaning := columns[i].texts[j].meaning; meaning != lists.AsRead {
				s.flags.options.Answers.Set(list, q, meaning)
			}
		}
	}
	saveAnswers(s.cli, s.flags, list)
	return nil
}

// typedMeaning matches a part of the answer to a screen, such as "2 3-5 no".
var typedMeaning = regexp.MustCompile(`^(rest|[0-9][0-9 ,-]*)\s*([a-z]+)[\s,;]*`)

// askForMeanings shows lines with their meanings, until the user confirms them. It returns false if
// the user wants to go back to the columns.
func (s *listScreens) askForMeanings(
	ctx context.Context, title string, lines []meaningLine, isColumns bool,
) (isDone bool, err error) {
	prompt := "Press Enter if this is right. Else type numbers and a meaning, such as 2 no or " +
		"1 3-5 nothing.\nInstead of numbers: rest, for all that you haven't set." +
		"\nMeanings: yes, confirmed, no, nothing, out (leave these people out)"
	if slices.ContainsFunc(lines, func(l meaningLine) bool { return l.namesOther }) {
		prompt += ",\nother (no, but only to what the text names, such as calls)"
	}
	if isColumns {
		prompt += ", texts (ask about each text)"
		if slices.ContainsFunc(lines, func(l meaningLine) bool { return l.hasNo && l.readAs == "" }) {
			prompt += ",\nreversed (who said yes wants none)"
		}
		prompt += "\n> "
	} else {
		prompt += ".\nTo go back to the columns: back\n> "
	}
	for {
		var table strings.Builder
		if err := cli.Tabulate(&table, func(w io.Writer) {
			for i := range lines {
				fmt.Fprintf(w, "%3d  %s\t%s\t%s\n", i+1, lines[i].name, lines[i].values,
					lines[i].text(s.flags.options.Permission))
			}
		}); err != nil {
			return false, err
		}
		s.cli.Messagef("\n%s\n%s", title, strings.TrimSuffix(table.String(), "\n"))
		typed, err := s.readLine(ctx, prompt)
		typed = strings.ToLower(typed)
		if err == nil && typed == "" && slices.ContainsFunc(lines,
			func(l meaningLine) bool { return l.meaning == lists.Unanswered }) {
			s.cli.Messagef("a line with ? has no meaning yet: type its number and one")
			continue
		}
		if err != nil || typed == "" || !isColumns && typed == "back" {
			return typed == "", err
		}
		for typed != "" {
			part := typedMeaning.FindStringSubmatch(typed)
			if len(part) == 0 {
				s.cli.Messagef("%q isn't understood: type numbers and a meaning, such as 2 no",
					typed)
				break
			}
			chosen, err := parseNumbers(part[1], len(lines))
			for i := range lines {
				if isRest := part[1] == "rest" && !lines[i].isSet; isRest || slices.Contains(chosen, i) {
					err = cmp.Or(err, lines[i].set(part[2]))
					lines[i].isSet = lines[i].isSet && !isRest // another rest can change it
				}
			}
			if err != nil {
				s.cli.Messagef("%v", err)
				break
			}
			typed = typed[len(part[0]):]
		}
	}
}

// askForProof asks for the time and the proof of the consents, if the list and the flags lack them.
// It reports whether the user gave any.
func (s *listScreens) askForProof(ctx context.Context, list *lists.Reader) (given bool, err error) {
	undated, gaps := 0, proofGaps{}
	if _, err := preview(list, maxPreviewRows, func(row lists.Row) bool {
		var why *lists.RowError
		if errors.As(row.Err, &why) && why.Missing() == lists.OptionAt {
			undated++
		}
		gaps.add(row.Events)
		return true
	}); err != nil {
		return false, err
	}
	f, o := s.flags, &s.flags.options
	isMissing := func(flag int, isGiven bool) bool {
		return !isGiven && (undated > 0 || gaps.missing[flag] > 0)
	}
	textOf := func(to *string) func(string) error {
		return func(text string) error {
			*to = text
			return nil
		}
	}
	for _, ask := range []struct {
		isMissing bool
		question  string
		set       func(string) error
	}{
		{undated > 0 && f.at.IsZero(), cli.CountOf(undated, "consent") + " without a date. By " +
			"which day had they all agreed, such as 2024-05-25?", func(text string) error {
			at, err := lists.ParseTime(text, time.UTC)
			if err == nil && at.Earliest.After(time.Now()) {
				return fmt.Errorf("%s is in the future", text)
			}
			return f.at.Set(text)
		}},
		{isMissing(0, o.Method != 0), "How did people agree, such as web_form or paper?",
			(*cli.Method)(&o.Method).Set},
		{isMissing(1, o.Source != ""), "Where, such as checkout?", textOf(&o.Source)},
		{isMissing(2, o.Proof != ""), "Which reference has the proof, such as forms/2024?",
			textOf(&o.Proof)},
		{isMissing(3, o.NoticeVersion != 0),
			"Which version of the privacy notice did they see, such as 3?", func(text string) error {
				version, err := strconv.ParseUint(text, 10, 32)
				if o.NoticeVersion = uint32(version); err != nil {
					return fmt.Errorf("%q is not a version: type a number, such as 3", text)
				}
				return nil
			}},
	} {
		for ask.isMissing {
			typed, err := s.readLine(ctx, ask.question+" (Enter: nobody knows) ")
			if err != nil {
				return given, err
			}
			if typed == "" && undated > 0 && f.at.IsZero() && gaps.consents == 0 {
				return false, nil // no consent can be used
			}
			if typed == "" {
				break
			}
			if err := ask.set(typed); err != nil {
				s.cli.Messagef("%v", err)
				continue
			}
			given, ask.isMissing = true, false
		}
	}
	return given, f.setTimes()
}
