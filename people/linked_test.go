package people

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// linkedConsent returns Anna's consent under her customer number, and the link with her address.
func linkedConsent() []*consentv1.Event {
	agreed := proven(0, news)
	agreed.Subject = "1001"
	link := event(anna, consentv1.EventKind_EVENT_KIND_LINKED, 1)
	link.Linked = []string{"1001"}
	return []*consentv1.Event{agreed, link}
}

func letterOf(t *testing.T, f *File) string {
	t.Helper()
	var letter strings.Builder
	if err := f.HTML(&letter, "en"); err != nil {
		t.Fatal(err)
	}
	return letter.String()
}

// TestAllowedElsewhere asks about day 20 and about now, under the id without the consent.
func TestAllowedElsewhere(t *testing.T) {
	f := newFixture(t)
	const (
		withdrawn = consentv1.EventKind_EVENT_KIND_WITHDRAWN
		unlinked  = consentv1.EventKind_EVENT_KIND_UNLINKED
	)
	for _, tt := range []struct {
		name      string
		more      []*consentv1.Event
		then, now bool
	}{
		{"a consent", nil, true, true},
		{"withdrawn before", []*consentv1.Event{event(anna, withdrawn, 10, news)}, false, false},
		{"withdrawn since", []*consentv1.Event{event(anna, withdrawn, 30, news)}, true, false},
		{"unlinked before", []*consentv1.Event{event(anna, unlinked, 10)}, false, false},
		{"unlinked since", []*consentv1.Event{event(anna, unlinked, 30)}, true, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			tenant := f.tenant(t, rulingPolicy)
			tenant.write(t, append(linkedConsent(), tt.more...)...)

			letter := letterOf(t, tenant.read(t, anna))
			if strings.Contains(letter, "This applies under another address") != tt.now ||
				strings.Contains(letter, `class="yes"`) != tt.now {
				t.Errorf("allowed now: %t, but the letter is\n%s", tt.now, letter)
			}

			file, ruling := tenant.rulingPages(t, "en")
			if strings.Contains(file, "Under another id of the person: Allowed.") != tt.then ||
				strings.Contains(ruling, "or number of yours: Allowed.") != tt.then {
				t.Errorf("allowed then: %t, but the pages are\n%s\n%s", tt.then, file, ruling)
			}
			mustHave(t, ruling, "we have judged by today&#39;s (version 1)")
		})
	}
}

// TestLinkedAnswersOfOlderServer: a letter doesn't deny what the server hasn't answered.
func TestLinkedAnswersOfOlderServer(t *testing.T) {
	tenant := newFixture(t).tenant(t, rulingPolicy)
	tenant.write(t, linkedConsent()...)
	file := tenant.read(t, anna)
	const warning = "the answers may differ"
	if strings.Contains(letterOf(t, file), warning) {
		t.Error("the letter warns although the answers are known")
	}

	for i, a := range file.Subjects[0].Answers {
		file.Subjects[0].Answers[i] = Answer{Permission: a.Permission, Usual: a.Usual, Widest: a.Widest}
	}
	mustHave(t, letterOf(t, file), warning)
}

// TestUseIsNotJudgedByItself asks the server about the very time of the one mail that a consent
// allowed, as the command line does.
func TestUseIsNotJudgedByItself(t *testing.T) {
	const once = "back_in_stock/email"
	tenant := newFixture(t).tenant(t, rulingPolicy)
	tenant.write(t, proven(0, once), event(anna, consentv1.EventKind_EVENT_KIND_USED, 20, once))

	for after, want := range map[time.Duration]bool{0: true, time.Millisecond: false} {
		answers, _, err := tenant.Answers(t.Context(), &consentv1.ExplainRequest{
			Subject: anna, Permissions: []string{once}, OrNewestPolicy: true,
			At: timestamppb.New(onDay(20).AsTime().Add(after)),
		})
		if err != nil || isAllowed(answers[0].Usual) != want {
			t.Errorf("%s after the use: %v, %v", after, answers, err)
		}
	}
}
