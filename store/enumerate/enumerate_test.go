package enumerate

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
)

var (
	deeper = flag.Int("deeper", 0, "steps to add to the length of each topic; may be negative")
	listed = flag.Bool("patterns", false, "print each shortest pattern on one line, known or not")
	single = flag.String("history", "", `run only this history, such as "links: link a b; erase b"`)
)

// TestTopics tries all histories of each topic. It fails on a pattern that isn't known, and on a
// known pattern that is gone.
func TestTopics(t *testing.T) {
	skipForSingleHistory(t)
	known := readKnown(t)

	for _, spec := range topics {
		t.Run(spec.name, func(t *testing.T) {
			t.Parallel()
			fullLength := spec.length
			spec.length = chosenLength(fullLength)
			topic, err := newTopic(spec)
			must(t, err)

			s := newSearch(t, topic)
			s.run()
			t.Logf("%d histories of up to %d steps, %d break a promise", s.tried, s.length, len(s.broken))

			gone := s.reportPatterns(known[spec.name])
			if spec.length == fullLength && len(gone) > 0 {
				t.Errorf("no longer found, so delete from %s:\n%s", knownFile, strings.Join(gone, "\n"))
			}
		})
	}
}

func chosenLength(full int) int {
	switch {
	case hasRaceDetector:
		return 2
	case testing.Short():
		return full - 1 + *deeper
	default:
		return full + *deeper
	}
}

// reportPatterns fails the test for each new pattern. It returns the known ones that weren't found.
func (s *search) reportPatterns(known []string) (gone []string) {
	gone = slices.Clone(known)
	isExplained := *listed

	for _, p := range s.patterns {
		text := s.format(p.history)
		gone = slices.DeleteFunc(gone, func(other string) bool { return other == text })

		switch {
		case slices.Contains(known, text):
			if *listed {
				fmt.Println("known", s.summarize(p))
			}
		case *listed:
			fmt.Println("NEW  ", s.summarize(p))
			s.t.Fail()
		case isExplained: // only the shortest pattern comes with its commands
			s.t.Error(s.summarize(p))
		default:
			s.t.Error(s.explain(p))
			isExplained = true
		}
	}
	return gone
}

const knownFile = "testdata/known.txt"

// readKnown returns the known patterns of each topic.
func readKnown(t *testing.T) map[string][]string {
	t.Helper()
	content, err := os.ReadFile(knownFile)
	must(t, err)

	known := map[string][]string{}
	for line := range strings.Lines(string(content)) {
		line = strings.TrimSpace(line)
		if line != "" && !strings.HasPrefix(line, "#") {
			name, _, _ := strings.Cut(line, ":")
			known[name] = append(known[name], line)
		}
	}
	return known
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
			s.reportPatterns(nil)
			if allowed, isKept := s.kept[h]; !isKept || allowed.answer(0) != want {
				t.Errorf("%s doesn't give %s", text, want)
			}
		})
	}
}

// TestHistory prints the answers after each step of the history in the flag -history. It fails if
// the history or a part of it breaks a promise, known or not. It tries no other order of arrival.
func TestHistory(t *testing.T) {
	if *single == "" {
		t.Skip("needs -history")
	}
	topic, h, err := parseHistory(*single)
	must(t, err)

	s := newSearch(t, topic)
	s.printAnswers(h)
	s.runSingle(h)
	s.reportPatterns(nil)
}

func skipForSingleHistory(t *testing.T) {
	t.Helper()
	if *single != "" {
		t.Skip("-history runs nothing else")
	}
}
