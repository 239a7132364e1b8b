package enumerate

import (
	"flag"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/testlong"
)

var (
	deeper = flag.Int("deeper", 0, "steps to add to the length of each topic; may be negative")
	listed = flag.Bool("patterns", false, "print each shortest pattern on one line")
	single = flag.String("history", "", `run only this history, such as "links: link a b; erase b"`)
)

func TestMain(m *testing.M) {
	// Millions of trials leave garbage and keep little, so rarer collections save a fifth of the time.
	debug.SetGCPercent(500)
	m.Run()
}

// TestTopics tries all histories of each topic.
func TestTopics(t *testing.T) {
	testlong.Skip(t)
	skipForSingleHistory(t)

	for _, spec := range topics {
		t.Run(spec.name, func(t *testing.T) {
			t.Parallel()
			spec.length = chosenLength(spec.length)
			topic, err := newTopic(spec)
			must(t, err)

			s := newSearch(t, topic)
			s.run()
			t.Logf("%d histories of up to %d steps, %d break a promise", s.tried, s.length, len(s.broken))
			s.requireDeletions()
			s.reportPatterns()
		})
	}
}

func chosenLength(full int) int {
	switch {
	case hasRaceDetector:
		return 2
	case !testlong.Full():
		return full - 1 + *deeper
	default:
		return full + *deeper
	}
}

// reportPatterns fails the test for each pattern. Only the shortest comes with its commands.
func (s *search) reportPatterns() {
	for i, p := range s.patterns {
		if i == 0 && !*listed {
			s.t.Error(s.explain(p))
		} else {
			s.t.Error(s.summarize(p))
		}
	}
}

// TestExamples shows that the example of each promise has its answer, and keeps all promises.
func TestExamples(t *testing.T) {
	skipForSingleHistory(t)

	for _, p := range promises {
		t.Run(p.name, func(t *testing.T) {
			text, want, _ := strings.Cut(p.example, " => ")
			topic, h, err := parseHistory(text)
			must(t, err)

			s := newSearch(t, topic)
			s.runSingle(h)
			s.reportPatterns()
			if allowed, isKept := s.kept[h]; !isKept || allowed.answer(0) != want {
				t.Errorf("%s doesn't give %s", text, want)
			}
		})
	}
}

// TestHistory prints the answers after each step of the history in the flag -history. It fails if
// the history or a part of it breaks a promise. It tries no other order of arrival.
func TestHistory(t *testing.T) {
	if *single == "" {
		t.Skip("needs -history")
	}
	topic, h, err := parseHistory(*single)
	must(t, err)

	s := newSearch(t, topic)
	if !topic.has("forgets") {
		s.printAnswers(h)
	}
	s.runSingle(h)
	s.reportPatterns()
}

func skipForSingleHistory(t *testing.T) {
	t.Helper()
	if *single != "" {
		t.Skip("-history runs nothing else")
	}
}
