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
			func(kind consentv1.EventKind) bool { return consent.EventKind(kind).IsDenial() })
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

// meaningLine is a numbered line in a prompt. It represents a column, or one value in a column.
type meaningLine struct {
	name, values, readAs string
	meaning              lists.Answer
	isSet                bool          // chosen by the user, or inferred from keywords
	hasNo                bool          // the column mixes "no" with other values
	isDenial             bool          // the name suggests that yes means an opt-out
	texts                []meaningLine // a column's values
	isLong               bool          // the values field is truncated
	isRest               bool          // represents the values that aren't shown
	namesOther           bool          // mentions another channel
}

// eachText marks a column whose values are prompted for individually on the next screen.
const eachText lists.Answer = "texts"

// text returns the label for the line's meaning, worded for the permission's channel.
func (l *meaningLine) text(permission string) string {
	_, channel, _ := strings.Cut(permission, "/")
	what := cmp.Or(map[string]string{"email": "mail", "phone": "calls", "post": "letters"}[channel],
		"contact")
	who := ""
	if l.hasNo {
		who = "yes: "
	}
	return cmp.Or(map[lists.Answer]string{
		lists.AsRead:        cmp.Or(l.readAs, "as detected"),
		lists.WantsMail:     who + "wants " + what,
		lists.ConfirmedMail: who + "wants " + what + ", confirmed",
		lists.WantsNoMail:   who + "wants no " + what,
		lists.LeftOut:       "left out",
		lists.Unanswered:    "?",
		lists.DeniesOther:   "opts out of another channel",
		eachText:            "asked next",
		"":                  "yes: says nothing, no: wants no " + what,
	}[l.meaning], "says nothing")
}

// newColumnLine returns the line for a column and its values, with the proposed meanings.
func newColumnLine(choice *lists.Choice) meaningLine {
	column := meaningLine{
		name: cli.OneLine(choice.Column), readAs: choice.ReadAs, meaning: choice.Proposal,
		isDenial: choice.Proposal == lists.WantsNoMail,
	}
	// Mark opt-out columns as set, so that the "rest" shortcut doesn't overwrite them.
	column.isSet = column.isDenial || choice.ReadAs != "" || choice.Proposal == ""

	canBeYesOrNo := len(choice.Questions) > 1 && !choice.HasRemarks
	for _, single := range choice.Texts() {
		column.addText(newTextLine(choice, &single), len(choice.Questions))
		if canBeYesOrNo && single.Questions[0].IsNo() {
			column.hasNo = true
		}
	}

	switch {
	case choice.HasRemarks && len(column.texts) > 1:
		column.meaning = eachText
	case choice.HasRemarks:
		column.adoptOnlyText()
	case choice.ReadAs == "" && column.isLong:
		// Values that don't fit on this line are shown in the follow-up prompt.
		for i := range column.texts {
			if text := &column.texts[i]; !text.isSet && choice.Proposal != "" {
				text.meaning = choice.Proposal
			}
		}
		column.meaning = eachText
	}
	return column
}

// newTextLine returns the line for one value of a column, with the proposed meaning.
func newTextLine(column, single *lists.Choice) meaningLine {
	question := single.Questions[0]
	text := meaningLine{
		name:       fmt.Sprintf("%s (%d)", cli.OneLine(question.Value), question.Rows),
		meaning:    single.Proposal,
		isSet:      question.Proposal != "" || question.IsNo() || column.ReadAs != "",
		isRest:     question.Value == lists.OtherTexts,
		namesOther: question.Proposal == lists.DeniesOther,
	}
	if len(question.Examples) > 0 {
		text.values = cli.OneLine(question.Examples[0])
	}

	switch {
	case column.ReadAs != "":
		text.meaning = lists.AsRead
	case question.IsNo() && column.Proposal == lists.WantsNoMail && !column.HasRemarks:
		// "no" in an opt-out column is neither an opt-out nor a consent.
		text.meaning = lists.SaysNothing
	case question.IsNo():
		text.meaning = lists.WantsNoMail
	case text.isRest:
		text.meaning = lists.LeftOut
	}
	return text
}

// addText adds a value to a column line, and lists it in l.values if there is room. total is the
// column's number of values.
func (l *meaningLine) addText(text meaningLine, total int) {
	const widest = 60

	remaining := total - len(l.texts)
	l.texts = append(l.texts, text)

	switch {
	case l.isLong:
		// l.values already ends in "N more", so leave it unchanged.
	case l.values != "" && len(l.values)+len(text.name) > widest:
		l.values = fmt.Sprintf("%s, %d more", l.values, remaining)
		l.isLong = true
	default:
		l.values = strings.TrimPrefix(l.values+", "+text.name, ", ")
	}
}

// adoptOnlyText shows a column's only free-text value on the column's own line, which avoids a
// second prompt.
func (l *meaningLine) adoptOnlyText() {
	text := l.texts[0]
	l.meaning = text.meaning
	l.isSet = text.isSet
	l.isRest = text.isRest
	l.namesOther = text.namesOther

	if text.values != "" {
		l.values = strings.TrimSuffix(text.name, ")") + ", " + text.values + ")"
	}
}

// meaningOfWord maps the keywords that the user can type to answers.
var meaningOfWord = map[string]lists.Answer{
	"yes":       lists.WantsMail,
	"confirmed": lists.ConfirmedMail,
	"no":        lists.WantsNoMail,
	"reversed":  lists.WantsNoMail,
	"nothing":   lists.SaysNothing,
	"other":     lists.DeniesOther,
	"out":       lists.LeftOut,
	"texts":     eachText,
	"read":      lists.AsRead,
}

// set assigns the meaning that the user typed, such as "no", to this line of the prompt. If the
// line is a column with too many values to show, the next screen lists them with that meaning
// preselected.
func (l *meaningLine) set(word string) error {
	if err := l.checkWord(word); err != nil {
		return err
	}

	// Typing "no" normally makes all of a column's values opt-outs. In a yes/no column, it applies
	// only to the cells that say no.
	sparesYes := word == "no" && l.hasNo && !l.isDenial
	hasTextScreen := l.readAs == "" && (l.isLong || l.meaning == eachText)

	meaning := meaningOfWord[word]
	switch {
	case sparesYes && !l.isLong:
		meaning = ""
	case hasTextScreen && meaning != eachText:
		if sparesYes {
			word = "nothing"
		}
		l.proposeForTexts(word)
		meaning = eachText
	}

	l.meaning = meaning
	l.isSet = true
	return nil
}

// checkWord returns an error if the typed keyword is invalid for this line.
func (l *meaningLine) checkWord(word string) error {
	if !l.offers(word) {
		return fmt.Errorf("invalid meaning %q for %s", word, l.name)
	}
	if l.readAs != "" && !slices.Contains([]string{"nothing", "out", "texts", "read"}, word) {
		return fmt.Errorf("invalid choice for %s (detected as %s): must be 'nothing' (ignore "+
			"it), 'out' (exclude its rows) or 'texts' (map each value)", l.name, l.readAs)
	}
	if l.isRest && word != "no" && word != "out" {
		return errors.New("the remaining unlisted values can only be set to 'no' or 'out'")
	}
	return nil
}

// offers reports whether a keyword is valid for this line.
func (l *meaningLine) offers(word string) bool {
	switch word {
	case "read":
		return l.readAs != ""
	case "other":
		return l.namesOther
	case "reversed":
		return l.hasNo
	case "texts":
		return len(l.texts) > 0
	}
	_, isKnown := meaningOfWord[word]
	return isKnown
}

// proposeForTexts makes word the default meaning of each column value that the user hasn't set,
// where it is valid. A later keyword can still override the default.
func (l *meaningLine) proposeForTexts(word string) {
	for i := range l.texts {
		text := &l.texts[i]
		if text.isSet {
			continue
		}
		if err := text.set(word); err == nil {
			text.isSet = false
		}
	}
}

// askAboutFiles prompts for the list's unresolved choices, file by file.
func (s *listPrompter) askAboutFiles(ctx context.Context, list *lists.Reader) error {
	for rest := list.SharedChoices(); len(rest) > 0; {
		end := 1
		for end < len(rest) && rest[end].File == rest[0].File {
			end++
		}

		if err := s.askAboutFile(ctx, list, rest[:end]); err != nil {
			return err
		}
		rest = rest[end:]
	}
	return nil
}

// askAboutFile prompts for the meaning of a file's columns, and then of individual cell values.
func (s *listPrompter) askAboutFile(
	ctx context.Context, list *lists.Reader, choices []lists.Choice,
) error {
	shown := splitFewRemarks(choices)
	columns := make([]meaningLine, len(shown))
	for i := range shown {
		columns[i] = newColumnLine(&shown[i])
	}

	title := cli.OneLine(choices[0].File)
	if same := len(choices[0].Files); same > 0 {
		title += fmt.Sprintf(" and %d more with the same columns", same)
	}
	title += ": what do these columns mean?"

	// Loop, because the user can go back from the value prompt to the column prompt.
	for isDone := false; !isDone; {
		_, err := s.askForMeanings(ctx, title, columns, true)
		if err != nil {
			return err
		}
		if isDone, err = s.askAboutTexts(ctx, columns); err != nil {
			return err
		}
	}

	for i := range shown {
		s.keepAnswer(list, &shown[i], &columns[i])
	}
	saveAnswers(s.cli, s.flags, list)
	return nil
}

// splitFewRemarks returns the items that the user is asked to interpret. It replaces a column that
// has only a few free-text values with one item per value.
func splitFewRemarks(choices []lists.Choice) []lists.Choice {
	const fewTexts = 12

	var shown []lists.Choice
	for _, choice := range choices {
		if choice.HasRemarks && len(choice.Questions) <= fewTexts {
			shown = append(shown, choice.Texts()...)
		} else {
			shown = append(shown, choice)
		}
	}
	return shown
}

// askAboutTexts prompts for the meaning of each value in the columns marked eachText. It returns
// false if the user types "back" to return to the column prompt.
func (s *listPrompter) askAboutTexts(
	ctx context.Context, columns []meaningLine,
) (isDone bool, err error) {
	const textsPerScreen = 100

	for i := range columns {
		column := &columns[i]
		if column.meaning != eachText {
			continue
		}

		title := column.name + ": what do these values mean?"
		for screen := range slices.Chunk(column.texts, textsPerScreen) {
			if isDone, err = s.askForMeanings(ctx, title, screen, false); !isDone {
				return false, err
			}
		}
	}
	return true, err
}

// keepAnswer stores the meaning that the user chose for a column, or for each of its values.
func (s *listPrompter) keepAnswer(list *lists.Reader, choice *lists.Choice, column *meaningLine) {
	options := &s.flags.options
	if column.meaning != eachText {
		options.Answers.Choose(list, *choice, column.meaning)
		return
	}

	if choice.ReadAs != "" {
		options.Answers.Choose(list, *choice, lists.AsRead)
	}
	for i, question := range choice.Questions {
		if meaning := column.texts[i].meaning; meaning != lists.AsRead {
			options.Answers.Set(list, question, meaning)
		}
	}
}

// typedMeaning matches a line selection followed by a keyword, such as "2 3-5 no".
var typedMeaning = regexp.MustCompile(`^(rest|[0-9][0-9 ,-]*)\s*([a-z]+)[\s,;]*`)

// askForMeanings prints a numbered list of columns or values, and lets the user edit how each is
// interpreted until they press Enter. It returns false if the user types "back".
func (s *listPrompter) askForMeanings(
	ctx context.Context, title string, lines []meaningLine, isColumns bool,
) (isDone bool, err error) {
	prompt := meaningsPrompt(lines, isColumns)
	isUnanswered := func(l meaningLine) bool { return l.meaning == lists.Unanswered }

	for {
		if err := s.showLines(title, lines); err != nil {
			return false, err
		}

		typed, err := s.readLine(ctx, prompt)
		if err != nil {
			return typed == "", err
		}
		typed = strings.ToLower(typed)

		switch {
		case typed == "" && slices.ContainsFunc(lines, isUnanswered):
			s.cli.Messagef("lines marked ? are unanswered: enter a line number and a choice, " +
				"such as '2 no'")
		case typed == "":
			return true, nil
		case typed == "back" && !isColumns:
			return false, nil
		default:
			if err := setMeanings(lines, typed); err != nil {
				s.cli.Messagef("%v", err)
			}
		}
	}
}

// meaningsPrompt returns the prompt text, which lists the keywords that are valid for lines.
func meaningsPrompt(lines []meaningLine, isColumns bool) string {
	prompt := "Press Enter to accept, or type line numbers and a meaning, such as 2 no or " +
		"1 3-5 nothing.\nUse rest instead of numbers for all lines that you haven't set." +
		"\nMeanings: yes, confirmed, no, nothing, out (leave these people out)"
	if slices.ContainsFunc(lines, func(l meaningLine) bool { return l.namesOther }) {
		prompt += ",\nother (opts out of another channel only, such as calls)"
	}
	if !isColumns {
		return prompt + ".\nType back to return to the columns.\n> "
	}

	prompt += ", texts (ask about each value)"
	if slices.ContainsFunc(lines, func(l meaningLine) bool { return l.hasNo && l.readAs == "" }) {
		prompt += ",\nreversed (yes means an opt-out)"
	}
	return prompt + "\n> "
}

// showLines prints the numbered columns or values, each with its current interpretation.
func (s *listPrompter) showLines(title string, lines []meaningLine) error {
	var table strings.Builder
	err := cli.Tabulate(&table, func(w io.Writer) {
		for i := range lines {
			fmt.Fprintf(w, "%3d  %s\t%s\t%s\n", i+1, lines[i].name, lines[i].values,
				lines[i].text(s.flags.options.Permission))
		}
	})
	if err != nil {
		return err
	}

	s.cli.Messagef("\n%s\n%s", title, strings.TrimSuffix(table.String(), "\n"))
	return nil
}

// setMeanings applies an answer such as "2 no, 3-5 nothing". It stops after the first part with an
// error.
func setMeanings(lines []meaningLine, typed string) error {
	for typed != "" {
		match := typedMeaning.FindStringSubmatch(typed)
		if len(match) == 0 {
			return fmt.Errorf("invalid input %q: expected line numbers and a choice, such as '2 "+
				"no'",
				typed)
		}

		part, numbers, word := match[0], match[1], match[2]
		if err := setChosenLines(lines, numbers, word); err != nil {
			return err
		}
		typed = typed[len(part):]
	}
	return nil
}

// setChosenLines applies a keyword to the selected lines, or to all unset lines for "rest". It
// tries every line, and returns the first error.
func setChosenLines(lines []meaningLine, numbers, word string) error {
	chosen, err := parseNumbers(numbers, len(lines))
	if err != nil {
		return err
	}

	for i := range lines {
		line := &lines[i]
		switch {
		case numbers == "rest" && !line.isSet:
			// An answer such as "rest no" only sets a default. Keep isSet false, so that a later
			// "rest" answer can override it.
			err = cmp.Or(err, line.set(word))
			line.isSet = false
		case slices.Contains(chosen, i):
			err = cmp.Or(err, line.set(word))
		}
	}
	return err
}

// askForProof prompts for the consent time and proof if neither the list nor the flags supply them.
// It reports whether the user entered any value.
func (s *listPrompter) askForProof(
	ctx context.Context, list *lists.Reader,
) (given bool, err error) {
	var undated int
	var gaps proofGaps
	_, err = preview(list, maxPreviewRows, func(row lists.Row) bool {
		why, ok := errors.AsType[*lists.RowError](row.Err)
		if ok && why.Missing() == lists.OptionAt {
			undated++
		}
		gaps.add(row.Events)
		return true
	})
	if err != nil {
		return false, err
	}

	for _, question := range proofQuestions(s.flags, undated, &gaps) {
		if !question.isMissing {
			continue
		}

		isAnswered, err := s.askProofQuestion(ctx, question)
		if err != nil {
			return given, err
		}
		if isAnswered {
			given = true
			continue
		}

		// Undated consents can't be imported, so skip the remaining prompts unless a dated consent
		// is missing evidence.
		hasGaps := gaps.consents > 0 || len(gaps.unversioned) > 0
		if undated > 0 && s.flags.at.IsZero() && !hasGaps {
			return false, nil
		}
	}
	return given, s.flags.setTimes()
}

// proofQuestion is a prompt for the consent time or for one proof field.
type proofQuestion struct {
	isMissing bool
	text      string
	set       func(typed string) error
}

// proofQuestions returns the prompts for missing consent times and evidence. The answers are stored
// in f.
func proofQuestions(f *listFlags, undated int, gaps *proofGaps) []proofQuestion {
	options := &f.options

	// isNeeded reports whether to prompt for proofFlags[index]. If any consent lacks a date, always
	// prompt: such rows were rejected early, so gaps doesn't count the proof fields that they lack.
	isNeeded := func(index int) bool { return undated > 0 || gaps.missing[index] > 0 }

	setTime := func(text string) error {
		at, err := lists.ParseTime(text, time.UTC)
		if err == nil && at.Earliest.After(time.Now()) {
			return fmt.Errorf("%s is in the future", text)
		}
		return f.at.Set(text)
	}
	setText := func(to *string) func(string) error {
		return func(text string) error {
			*to = text
			return nil
		}
	}
	setNoticeVersion := func(text string) error {
		version, err := strconv.ParseUint(text, 10, 32)
		options.NoticeVersion = uint32(version)
		if err != nil {
			return fmt.Errorf("invalid version %q: enter a number, such as 3", text)
		}
		return nil
	}

	return []proofQuestion{{
		isMissing: undated > 0 && f.at.IsZero(),
		text: cli.CountOf(undated, "consent") + " without a date. What is the latest possible " +
			"date, such as 2024-05-25?",
		set: setTime,
	}, {
		isMissing: options.Method == 0 && isNeeded(0),
		text:      "How did people agree, such as web_form or paper?",
		set:       (*cli.Method)(&options.Method).Set,
	}, {
		isMissing: options.Source == "" && isNeeded(1),
		text:      "Where did they agree, such as checkout?",
		set:       setText(&options.Source),
	}, {
		isMissing: options.Proof == "" && isNeeded(2),
		text:      "Where is the proof stored, such as forms/2024?",
		set:       setText(&options.Proof),
	}, {
		isMissing: options.NoticeVersion == 0 && (undated > 0 || len(gaps.unversioned) > 0),
		text:      "Which version of the privacy notice did they see, such as 3?",
		set:       setNoticeVersion,
	}}
}

// askProofQuestion prompts until it gets a valid answer. It returns false if the user skips the
// prompt.
func (s *listPrompter) askProofQuestion(
	ctx context.Context, question proofQuestion,
) (isAnswered bool, err error) {
	for {
		typed, err := s.readLine(ctx, question.text+" (Enter to skip) ")
		if err != nil || typed == "" {
			return false, err
		}

		if err := question.set(typed); err != nil {
			s.cli.Messagef("%v", err)
			continue
		}
		return true, nil
	}
}
