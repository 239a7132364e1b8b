package convert

import (
	"testing"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

func TestIDs(t *testing.T) {
	type list = consentv1.SubjectList
	for name, tt := range map[string]struct {
		sent      *list
		violation string
	}{
		"separate":      {&list{Ids: []string{"a", "bc"}}, ""},
		"packed":        {&list{Packed: []byte("abc"), Lengths: []uint32{1, 2}}, ""},
		"none":          {nil, "subjects"},
		"too many":      {&list{Ids: []string{"a", "b", "c"}}, "subjects"},
		"both forms":    {&list{Ids: []string{"a"}, Packed: []byte("b")}, "subjects"},
		"wrong lengths": {&list{Packed: []byte("abc"), Lengths: []uint32{4}}, "subjects.lengths"},
	} {
		t.Run(name, func(t *testing.T) {
			ids, err := IDs(tt.sent, 2)
			if tt.violation != "" {
				wantViolation(t, err, tt.violation)
				return
			}

			if err != nil || ids.Len() != 2 || ids.Bytes() != 3 {
				t.Fatalf("IDs() = %d ids, %d bytes, %v, want 2 ids, 3 bytes",
					ids.Len(), ids.Bytes(), err)
			}
			if first, second := ids.Next(0), ids.Next(1); first != "a" || second != "bc" {
				t.Errorf("ids = %q, %q, want \"a\", \"bc\"", first, second)
			}
		})
	}
}
