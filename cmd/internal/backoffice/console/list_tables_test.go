package console

import (
	"net/http"
	"strings"
	"testing"
)

func TestDownloadOfDataTable(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	putPolicy(t, c, "purposes:\n"+
		"  reco: {bases: [legitimate_interest], assessment: LIA-1, notice_at_collection: true}\n")
	b := open(t, c)

	const table = "user_id,score\n11,40\n11,50\n-Ab7c_2xQ,60\n"
	page := b.result(b.upload(http.StatusOK, "list.csv", table,
		"permission", "reco", "format", "records"))
	if got := b.get(page.path+"/allowed", http.StatusOK).text; !strings.HasSuffix(got, table) {
		t.Errorf("download of allowed rows = %q, want suffix %q", got, table)
	}
	page.mustHave(t, "Download the allowed (3)")
	b.get(page.path+"/all", http.StatusOK).mustHave(t, "\n-Ab7c_2xQ,60,yes")
}

func TestUnclearTableIsNotRecorded(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	putPolicy(t, c, "purposes: {reco: {bases: [consent]}, ads: {bases: [consent]}}")
	b := open(t, c)
	upload := func(table string) reply {
		return b.result(b.upload(http.StatusOK, "list.csv", table,
			"permission", "reco", "format", "auto"))
	}

	upload("user_id,purpose,consent\nu1,reco,true\nu1,ads,false\n").
		mustHave(t, "The table has rows for other purposes")

	page := upload("user_id,consent,updated_at,plan\nu1,false,2026-01-05,pro\n" +
		"u2,true,2026-01-05,pro\n")
	page.mustHave(t, "Until then, nothing can be recorded")
	if strings.Contains(page.text, "/refusals") {
		t.Errorf("result page for an ambiguous table links to /refusals, want no link:\n%s",
			page.text)
	}
}
