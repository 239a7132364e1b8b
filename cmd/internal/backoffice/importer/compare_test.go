package importer_test

import (
	"fmt"
	"testing"

	"github.com/consentd/consentd/client/consenttest"
	"github.com/consentd/consentd/cmd/internal/backoffice/importer"
	"github.com/consentd/consentd/lists"
)

// TestCompareCountsLinkedIDs previews two batches of revocations. Each also allows a linked id.
func TestCompareCountsLinkedIDs(t *testing.T) {
	t.Parallel()
	s, err := consenttest.New("purposes: {reco: " +
		"{bases: [legitimate_interest], assessment: LIA-1, notice_at_collection: true}}")
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()

	open := func(data []byte) *lists.Reader {
		files := []lists.MemoryFile{{Name: "events.ndjson", Data: data}}
		list, err := lists.OpenFiles(t.Context(), files, lists.Options{Format: lists.Auto})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { list.Close() })
		return list
	}

	const event = `{"subject": "c%d", "occurred_at": "2024-0%d-01T00:00:00Z", "kind": %s}` + "\n"
	const scope = `, "scope": {"purposes": ["reco"]}`
	var history, revocations []byte
	for i := range 1000 {
		history = fmt.Appendf(history, event, i, 1, fmt.Sprintf(`"LINKED", "linked": ["u%d"]`, i))
		history = fmt.Appendf(history, event, i, 2, `"OBJECTED"`+scope)
		revocations = fmt.Appendf(revocations, event, i, 3, `"OBJECTION_LIFTED"`+scope)
	}
	if _, err := importer.Import(t.Context(), s.Client, open(history), importer.Options{},
		func(*importer.Summary, *importer.Row) {}); err != nil {
		t.Fatal(err)
	}

	got, err := importer.Compare(t.Context(), s.Client, open(revocations), importer.Options{},
		func(*lists.Row) {})
	if err != nil || len(got.Permissions) != 1 || got.Permissions[0].Allowed != 2000 {
		t.Errorf("Compare(1000 revocations) = %+v, %v, want 2000 allowed ids", got, err)
	}
}
