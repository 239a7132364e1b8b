package console

import (
	"net/http"
	"strings"
	"testing"
)

// TestConsentTable uploads a table whose only timestamp is updated_at. The page must not prompt for
// a consent date, because that would make old consents look new.
func TestConsentTable(t *testing.T) {
	t.Parallel()
	b := open(t, newClient(t))
	page := b.result(b.upload(http.StatusOK, "users.csv",
		"email,consent,updated_at\nal@firma.de,true,2023-03-04 10:00:00\n"+
			"bo@firma.de,false,2023-05-06 10:00:00\n",
		"permission", "newsletter/email", "format", "auto"))

	if strings.Contains(page.text, "Nothing says when the person agreed") {
		t.Errorf("page reports a missing consent time, want updated_at to be used:\n%s", page.text)
	}
}
