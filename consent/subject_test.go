package consent

import (
	"fmt"
	"testing"
)

func TestBucket(t *testing.T) {
	for _, tt := range []struct {
		pseudonym Pseudonym
		want      uint32
	}{
		{Pseudonym{0, 1<<64 - 1}, 0},
		{Pseudonym{1<<44 - 1, 0}, 0},
		{Pseudonym{1 << 44, 0}, 1},
		{Pseudonym{1<<64 - 1, 0}, Buckets - 1},
	} {
		if got := tt.pseudonym.Bucket(); got != tt.want {
			t.Errorf("Pseudonym(%x).Bucket() = %d, want %d", tt.pseudonym, got, tt.want)
		}
	}
}

func ExampleCheckableSubject() {
	for _, id := range []string{"Anna@Example.com", "user-null"} {
		form, fault := CheckableSubject(id, false)
		fmt.Printf("%q, fault %.13q\n", form, fault)
	}
	// Output:
	// "anna@example.com", fault ""
	// "", fault "contains \"nul"
}
