package listcmd

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/lib/dates"
	"github.com/consentd/consentd/internal/lib/wording"
	"github.com/consentd/consentd/lists"
)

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
	return given, s.flags.resolve()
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
		at, err := dates.ParseRange(text, time.UTC)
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
		text: wording.CountOf(undated, "consent") + " without a date. What is the latest " +
			"possible date, such as 2024-05-25?",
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
