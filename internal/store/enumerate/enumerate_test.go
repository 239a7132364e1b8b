package enumerate

import (
	"flag"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrace"
)

var (
	deeper = flag.Int("deeper", 0, "steps to add to the length of each topic; may be negative")
	listed = flag.Bool("patterns", false, "print each shortest pattern on one line")
	single = flag.String("history", "", `run only this history, such as "links: link a b; erase b"`)
)

func TestMain(m *testing.M) {
	// The search allocates heavily but has a small live heap, so less frequent GC cuts the run time
	// by 20%.
	debug.SetGCPercent(500)
	m.Run()
}

// TestTopics exhaustively checks all event histories of each topic.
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
			t.Logf("checked %d histories of up to %d steps, found %d counterexamples",
				s.tried, s.length, len(s.broken))
			s.requireDeletions()
			s.reportPatterns()
		})
	}
}

func chosenLength(full int) int {
	switch {
	case testrace.Enabled():
		return 2
	case !testlong.Full():
		return full - 1 + *deeper
	default:
		return full + *deeper
	}
}

// reportPatterns reports a test error for each counterexample pattern. Only the shortest includes
// the commands to reproduce it.
func (s *search) reportPatterns() {
	for i, p := range s.patterns {
		if i == 0 && !*listed {
			s.t.Error(s.explain(p))
		} else {
			s.t.Error(s.summarize(p))
		}
	}
}

// TestExamples checks that each property's example history gives the expected decision and violates
// no property.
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
				t.Errorf("history %q violates a property or gives the wrong decision, want %s",
					text, want)
			}
		})
	}
}

// TestHistory prints the decisions after each step of the history given by the -history flag. It
// fails if the history or any part of it violates a property. It doesn't try other arrival orders.
func TestHistory(t *testing.T) {
	if *single == "" {
		t.Skip("requires the -history flag")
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
		t.Skip("skipped because -history is set")
	}
}
