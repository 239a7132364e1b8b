package textfile

import (
	"strings"
	"testing"
)

func TestDocumentWithObjectForArray(t *testing.T) {
	const document = `{"subject": "anna", "events": {"kind": "withdrawn"}}`
	lines := NewLines(strings.NewReader(document), UTF8, false)

	_, value, _, err := NewDocuments(lines, "subject", "events").Next()
	if want := `"events" must be an array`; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("Next() = %s, %v, want an error with %s", value, err, want)
	}
}
