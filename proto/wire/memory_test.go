package wire

import (
	"reflect"
	"testing"
)

// TestResetReleasesMemory checks that Reset retains no strings and no oversized slices.
func TestResetReleasesMemory(t *testing.T) {
	for _, permissions := range []int{1, maxKept + 1} {
		var questions Questions
		data, _ := (&Questions{List: []StreamQuestion{
			{ID: 1, Check: Question{Subject: "s", Permissions: make([]string, permissions)}},
		}}).append(nil)
		if err := questions.read(string(data)); err != nil {
			t.Fatal(err)
		}
		questions.Reset()
		var answers Answers
		answers.Add(1, permissions).Check.Revision = "r"
		answers.Add(2, permissions).Check.Revision = "r"
		answers.Drop()
		answers.Reset()
		for what, held := range map[string]int{
			"questions": retained(questions.List), "permissions": retained(questions.names),
			"answers": retained(answers.List), "results": retained(answers.results),
		} {
			if held > 0 {
				t.Errorf("%d permissions: Reset() retained %d %s, want 0", permissions, held, what)
			}
		}
	}
}

// retained returns the number of nonzero elements in a slice's backing array, or the capacity if it
// exceeds maxKept.
func retained[T any](list []T) (held int) {
	if cap(list) > maxKept {
		return cap(list)
	}
	for _, one := range list[:cap(list)] {
		if !reflect.ValueOf(&one).Elem().IsZero() {
			held++
		}
	}
	return held
}

// TestAllocations checks that decoding makes a single allocation for all strings, and that encoding
// responses doesn't allocate.
func TestAllocations(t *testing.T) {
	asked, given := twentyQuestions()
	data, _ := asked.append(nil)
	space := make([]byte, 0, 4096)
	var questions Questions
	if got := testing.AllocsPerRun(100, func() { _ = questions.read(string(data)) }); got > 1 {
		t.Errorf("decoding 20 requests made %v allocations, want at most 1", got)
	}
	data, _ = given.append(nil)
	var answers Answers
	if got := testing.AllocsPerRun(100, func() { _ = answers.read(string(data)) }); got > 1 {
		t.Errorf("decoding 20 responses made %v allocations, want at most 1", got)
	}
	if got := testing.AllocsPerRun(100, func() { _, _ = given.append(space) }); got > 0 {
		t.Errorf("encoding 20 responses made %v allocations, want 0", got)
	}
}
