package lists

import (
	"fmt"
	"strings"
	"testing"
)

// TestQuestionsAreLinearInColumns uses allocations as a measure of work, because each pass over the
// header allocates for every column name.
func TestQuestionsAreLinearInColumns(t *testing.T) {
	allocations := func(columns int) float64 {
		var header strings.Builder
		for i := range columns {
			fmt.Fprintf(&header, ",Feature %d", i)
		}
		o := Options{Format: Auto, Permission: "reco", DenialsOnly: true, Answers: &Answers{}}
		r := openList(t, o, writeList(t, "list.csv",
			"user_id"+header.String()+"\n7"+strings.Repeat(",1", columns)+"\n"))
		equal(t, "questions", len(r.Questions()), columns)

		// AllocsPerRun counts the whole process, so this test isn't parallel.
		return testing.AllocsPerRun(1, func() {
			r.Questions()
			(&Answers{}).addOpenQuestions(r)
		})
	}

	if few, many := allocations(30), allocations(300); many > 15*few {
		t.Errorf("got %v allocations for 30 columns and %v for 300, want at most 15 times as many",
			few, many)
	}
}
