package console

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"
)

func TestEncodingIsAsked(t *testing.T) {
	t.Parallel()
	const lukasz = "łukasz@firma.de"
	c := newClient(t)
	consentTo(t, c, lukasz)
	b := open(t, c)

	page := b.uploadAll(
		[2]string{"a.csv", "email,status\nrené@firma.de,unsubscribed\n"},
		[2]string{"b.csv", "email,status\n\xb3ukasz@firma.de,unsubscribed\n"})
	page.mustHave(t, "In which encoding", "in line 2", "not even the opt-outs", `name="encoding"`)

	page = b.result(b.post(page.path, http.StatusOK, url.Values{"encoding": {"windows-1250"}}))
	page.mustHave(t, `value="windows-1250" selected`)
	b.record(b.result(b.get(page.path+"/refusals", http.StatusOK)))
	if mayMail(t, c, lukasz) {
		t.Error("mayMail() after importing the opt-out = true, want false")
	}
}

func TestUnknownAudienceIsAsked(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	putPolicy(t, c, testPolicy+"  reco: {bases: [legitimate_interest], assessment: LIA-1, "+
		"notice_at_collection: true, direct_marketing: false}\n")
	consentTo(t, c, "known-7")
	b := open(t, c)
	check := func(prefix string) reply {
		var list strings.Builder
		list.WriteString("user_id\n")
		for n := range 200 {
			fmt.Fprintf(&list, "%s-%d\n", prefix, n)
		}
		return b.result(b.upload(http.StatusOK, "ids.csv", list.String(),
			"permission", "reco", "format", "records"))
	}

	b.get(check("known").path+"/allowed", http.StatusOK).mustHave(t, "known-199")

	page := check("other")
	page.mustHave(t, "their opt-outs are missed")
	b.get(page.path+"/allowed", http.StatusNotFound)

	b.result(b.post(page.path, http.StatusOK, url.Values{"new_ids": {"yes"}}))
	b.get(page.path+"/allowed", http.StatusOK).mustHave(t, "other-199")
}

func TestMissedOptOutIsInTheHeading(t *testing.T) {
	t.Parallel()
	b := open(t, newClient(t))
	const list = "E-Mail;Telefon;Abgemeldet\na@firma.de;0171 5600001;ja\n"
	page := b.uploadAll([2]string{"list.csv", list})

	b.record(b.result(b.get(page.path+"/refusals", http.StatusOK))).mustHave(t,
		"Not every opt-out in the list has taken effect", "recorded for a phone number")
}

func TestEmptyArrayIsChecked(t *testing.T) {
	t.Parallel()
	b := open(t, newClient(t))
	b.get(b.uploadAll([2]string{"list.json", "[]\n"}).path+"/allowed", http.StatusOK)
}

func TestDownloadEscapesFormulaID(t *testing.T) {
	t.Parallel()
	const id = "=SUM(A1:A9)@firma.de"
	c := newClient(t)
	consentTo(t, c, id)
	b := open(t, c)

	page := b.result(b.upload(http.StatusOK, "list.csv", "id\n"+id+"\n",
		"permission", "newsletter/email", "format", "records", "column", "id"))
	for _, file := range []string{"/allowed", "/all"} {
		b.get(page.path+file, http.StatusOK).mustHave(t, "\n'"+id)
	}
}

func TestRepeatedOptOutDeniesUntilItIsCalledOld(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	b := open(t, c)
	upload := func() reply {
		return b.uploadAll([2]string{"list.csv", "email,status\n" + anna + ",unsubscribed\n"})
	}
	record := func(page reply) reply {
		return b.record(b.result(b.get(page.path+"/refusals", http.StatusOK)))
	}
	record(upload())
	consentTo(t, c, anna)

	page := upload()
	page.mustHave(t, `name="old_opt_outs"`)
	if got := b.get(page.path+"/allowed", http.StatusOK).text; strings.Contains(got, anna) {
		t.Errorf("allowed rows = %q, want nobody", got)
	}

	page = b.result(b.post(page.path, http.StatusOK, url.Values{"old_opt_outs": {"yes"}}))
	page.mustHave(t, `id="old-yes" value="yes" checked`)
	b.get(page.path+"/allowed", http.StatusOK).mustHave(t, anna)
	if got := record(page).text; strings.Contains(got, "Repeated opt-outs") {
		t.Errorf("import of old opt-outs shows a warning, want none:\n%s", got)
	}
}
