package lists

import (
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"
)

// allocatedBytes returns the number of bytes that the process allocates while run runs.
func allocatedBytes(run func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	run()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

// repeatedColumns returns a list with one opt-out, and with count further columns of the same name.
// A # in cell stands for the number of the column.
func repeatedColumns(name, cell string, count int) string {
	var row strings.Builder
	for i := range count {
		row.WriteString("," + strings.ReplaceAll(cell, "#", fmt.Sprint(1000+i)))
	}
	return "contact,status" + strings.Repeat(","+name, count) + "\n" +
		"anna@example.org,unsubscribed" + row.String() + "\n"
}

func TestRepeatedColumnsTakeLinearMemory(t *testing.T) {
	o := exportOptions
	o.Column = "contact"
	for name, cell := range map[string]string{
		"": "", "note": "hello", "unsubscribed": "yes", "email": "p#@example.org",
		"phone": "+491511234#",
	} {
		cost := func(count int) uint64 {
			list := repeatedColumns(name, cell, count)
			return allocatedBytes(func() { readList(t, o, list) })
		}

		cost(1) // loads the vocabulary
		if small, large := cost(300), cost(3000); large > 13*small {
			t.Errorf("3,000 columns named %q allocate %d bytes, want under 13 times the %d of 300",
				name, large, small)
		}
	}
}

// TestGroupingTakesLinearMemory repeats a row, so that each of its ids gets a group.
func TestGroupingTakesLinearMemory(t *testing.T) {
	o := exportOptions
	o.Column = "contact"
	for name, cell := range map[string]string{"email": "p#@example.org", "phone": "+491511234#"} {
		cost := func(count int) uint64 {
			list := repeatedColumns(name, cell, count)
			_, row, _ := strings.Cut(list, "\n")
			r := openList(t, o, writeList(t, "list.csv", list+row))

			return allocatedBytes(func() {
				groups := must[*SubjectGroups](t)(r.GroupBySubject())
				equal(t, name+": groups", len(groups.subjects), 1+count)
				for _, row := range readAll(t, r) {
					events, err := groups.Events(row)
					noError(t, err)
					equal(t, name+": events", len(events), 2)
				}
			})
		}

		if small, large := cost(200), cost(2000); large > 13*small {
			t.Errorf("2,000 columns named %q allocate %d bytes, want under 13 times the %d of 200",
				name, large, small)
		}
	}
}

// TestRepeatedIDGetsOneCopy guards the opt-out itself, because the server refuses a row with
// over 64 events.
func TestRepeatedIDGetsOneCopy(t *testing.T) {
	o := exportOptions
	o.Column = "contact"
	for name, id := range map[string]string{"email": "a@example.com", "phone": "+4915112345678"} {
		row := readList(t, o, repeatedColumns(name, id, 100))[0]
		equal(t, name+": other ids", row.OtherIDs, []string{id})
		equal(t, name+": events", len(row.Events), 2)
	}
}

func TestSharedIDKeepsNoEvents(t *testing.T) {
	list := "email,status\n" + strings.Repeat("guest@example.org,unsubscribed\n", 5_100) +
		strings.Repeat("anna@example.org,unsubscribed\n", 2)
	r := openList(t, exportOptions, writeList(t, "list.csv", list))
	groups := must[*SubjectGroups](t)(r.GroupBySubject())
	equal(t, "retained events", len(groups.subjects["guest@example.org"].events), 0)

	for _, row := range readAll(t, r) {
		events, err := groups.Events(row)
		if row.Subject == "anna@example.org" {
			noError(t, err)
			equal(t, "events of another id", len(events), 2)
		} else if !errors.Is(err, ErrTooManyEvents) {
			t.Fatalf("Events(line %d) = %v, want ErrTooManyEvents", row.Line, err)
		}
	}
}
