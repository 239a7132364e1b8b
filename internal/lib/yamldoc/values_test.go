package yamldoc

import (
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// TestValues parses a mapping, first with valid values and then with invalid ones.
func TestValues(t *testing.T) {
	read := func(text string) (got []any, faults []string) {
		var f Faults
		root, ok := f.Root([]byte(text))
		if !ok {
			t.Fatal(f)
		}
		keep := func(value any, ok bool) bool {
			got = append(got, value)
			return ok
		}
		ok = f.Object(root, Keys{
			"text": func(_, n Node) bool { return keep(f.FreeText(n)) },
			"yes":  func(_, n Node) bool { return keep(f.Boolean(n)) },
			"for":  func(_, n Node) bool { return keep(f.Duration(n)) },
			"list": func(_, n Node) bool {
				return f.List(n, func(item Node) bool { return keep(f.Integer(item, 0, 9)) })
			},
		})
		for _, fault := range f.Sorted(4) {
			faults = append(faults, fault.Path)
		}
		if ok != (len(faults) == 0) {
			t.Errorf("Object(%q) = %t with errors at %q, want %t", text, ok, faults, !ok)
		}
		return got, faults
	}
	got, faults := read("text: ' a '\nyes: true\nfor: 2w")
	if want := []any{"a", true, int64(14 * day)}; !slices.Equal(got, want) || faults != nil {
		t.Errorf("values = %v with errors at %q, want %v and no errors", got, faults, want)
	}
	_, faults = read("text: 1\nyes: yes\nfor: 2\nlist: [a, a, 5]")
	if diff := cmp.Diff([]string{"text", "yes", "for", "list[0]", "list[1]", "list[2]"},
		faults); diff != "" {
		t.Errorf("error paths mismatch (-want +got):\n%s", diff)
	}
}

func TestFormatDuration(t *testing.T) {
	for _, text := range []string{"1y", "2mo", "3w", "4d", "5h", "6min"} {
		var f Faults
		root, _ := f.Root([]byte(text))
		if millis, _ := f.Duration(root); FormatDuration(millis) != text {
			t.Errorf("FormatDuration(%d) = %s, want %s", millis, FormatDuration(millis), text)
		}
	}
}
