package enumerate

import (
	"fmt"
	"os"
	"strings"
	"text/tabwriter"
)

// summarize formats a counterexample as a single line.
func (t *topic) summarize(p pattern) string {
	return strings.TrimSpace(fmt.Sprintf("%s => %s for %s [%s] %s",
		t.format(p.history), p.answer, p.question, p.promise.name, p.note))
}

// explain formats a counterexample with the violated property and the commands that reproduce it.
func (t *topic) explain(p pattern) string {
	if t.has("forgets") { // the CLI can't trigger a retention pass
		return fmt.Sprintf("%s\nThe promise: %s", t.summarize(p), p.promise.sentence)
	}

	commands := strings.Join(t.commands(p.history, p.question), "\n")
	return fmt.Sprintf("%s\nThe promise: %s\n\n%s  # %s\n\nFor all its answers:\n"+
		"go test ./store/enumerate -v -history '%s'",
		t.summarize(p), p.promise.sentence, commands, p.answer, t.format(p.history))
}

// printAnswers prints a table of decisions with one row per check and one column per step.
func (s *search) printAnswers(h history) {
	table := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	defer table.Flush()
	fmt.Fprintln(table, strings.NewReplacer(": ", "\t", "; ", "\t").Replace(s.format(h)))

	rows := make([]string, len(s.questions))
	for steps := 1; steps <= int(h.length); steps++ {
		b := s.replay([]history{h.prefix(steps)}, "")
		checked, allowed := b.asChecked(b.stored(0)), b.answers(0)
		for i := range rows {
			rows[i] += fmt.Sprintf("\t%s %v", allowed.answer(i), b.decide(&checked, i, steps).Reason)
		}
		b.replica.close()
	}

	for i, q := range s.questions {
		fmt.Fprintf(table, "%s%s\n", q, rows[i])
	}
}
