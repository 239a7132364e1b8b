package listcmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/lists"
)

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
