package rules

import (
	"fmt"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

func TestBucket(t *testing.T) {
	for _, tt := range []struct {
		pseudonym event.Pseudonym
		want      uint32
	}{
		{event.Pseudonym{0, 1<<64 - 1}, 0},
		{event.Pseudonym{1<<44 - 1, 0}, 0},
		{event.Pseudonym{1 << 44, 0}, 1},
		{event.Pseudonym{1<<64 - 1, 0}, event.Buckets - 1},
	} {
		if got := tt.pseudonym.Bucket(); got != tt.want {
			t.Errorf("Pseudonym(%x).Bucket() = %d, want %d", tt.pseudonym, got, tt.want)
		}
	}
}

func ExampleCheckableSubject() {
	for _, id := range []string{"Anna@Example.com", "user-null"} {
		form, fault := consent.CheckableSubject(id, false)
		fmt.Printf("%q, fault %.13q\n", form, fault)
	}
	// Output:
	// "anna@example.com", fault ""
	// "", fault "contains \"nul"
}
