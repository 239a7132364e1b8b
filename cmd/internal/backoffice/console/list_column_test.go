package console

import (
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
)

// offered returns the options of the page's ID column selector, and the preselected option.
func (p reply) offered(t *testing.T) (columns []string, chosen string) {
	t.Helper()
	_, question, isAsked := strings.Cut(p.text, `<select id="column"`)
	if !isAsked {
		t.Fatalf("page has no column selector:\n%s", p.text)
	}
	question, _, _ = strings.Cut(question, "</select>")
	for _, option := range strings.Split(question, "<option")[1:] {
		mark, name, _ := strings.Cut(option, ">")
		name, _, _ = strings.Cut(name, "</option>")
		if strings.Contains(mark, `value=""`) {
			name = ""
		}
		if columns = append(columns, name); strings.Contains(mark, "selected") {
			chosen = name
		}
	}
	return columns, chosen
}

// TestIDColumnSelection checks that only columns with addresses or numbers are offered as the ID
// column, and that none is selected by default. An opt-out recorded under a name would have no
// effect.
func TestIDColumnSelection(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		permission, list string
		want             []string
	}{
		"phones": {
			"newsletter/phone", "Name;Telefon;Mobil;nicht anrufen\nA;0171 5600001;;x\n" +
				"B;;0171 5600002;x\n",
			[]string{"", "Telefon", "Mobil"},
		},
		"addresses": {
			"newsletter/email", "Familie;E-Mail;E-Mail 2;Newsletter\nAbel;a@firma.de;b@firma.de;ja\n",
			[]string{"", "E-Mail", "E-Mail 2"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newClient(t)
			putPhonePolicy(t, c, "+491715600001")
			b := open(t, c)
			page := b.result(b.upload(http.StatusOK, "list.csv", test.list,
				"permission", test.permission, "format", "auto"))
			if got, chosen := page.offered(t); !slices.Equal(got, test.want) || chosen != "" {
				t.Fatalf("offered() = %q, %q, want %q and no selection", got, chosen, test.want)
			}
			other := strings.Split(test.list, ";")[0] // the name column
			page = b.result(b.post(page.path, http.StatusOK, url.Values{"column": {other}}))
			page.mustHave(t, "“"+other+"” has no addresses or numbers")
			b.get(page.path+"/refusals", http.StatusOK).mustHave(t, "has no addresses or numbers")

			page = b.result(b.post(page.path, http.StatusOK,
				url.Values{"column": {test.want[1]}, "country": {"DE"}}))
			if got, chosen := page.offered(t); !slices.Equal(got, test.want[1:]) ||
				chosen != test.want[1] {
				t.Errorf("offered() after choosing a column = %q, %q, want %q, %q",
					got, chosen, test.want[1:], test.want[1])
			}
			if test.permission == "newsletter/phone" {
				b.record(b.result(b.get(page.path+"/refusals", http.StatusOK)))
				if mayCall(t, c, "+491715600001") {
					t.Error("mayCall() after importing the opt-out = true, want false")
				}
			}
		})
	}
}

// TestColumnWithoutIDs uploads a list without email addresses. A customer number column is accepted
// as the ID column. Columns of names, dates or phone numbers are rejected, because checks would
// never use such IDs.
func TestColumnWithoutIDs(t *testing.T) {
	t.Parallel()
	b := open(t, newClient(t))
	page := b.uploadAll([2]string{"list.csv", "Name;Telefon;Seit;Karte;nicht anschreiben\n" +
		"Abel;0171 5600001;14.03.2024;K-4711;x\nKain;0171 5600002;15.03.2024;;x\n"})
	for i, column := range []string{"Name", "Telefon", "Seit", "nicht anschreiben"} {
		page = b.result(b.post(page.path, http.StatusOK, url.Values{"column": {column}}))
		page.mustHave(t, "“"+column+"” has no addresses or numbers")
		if got, _ := page.offered(t); slices.Contains(got, column) || len(got) != 5-i {
			t.Errorf("offered() after rejecting %q = %q, want %d options without that column",
				column, got, 5-i)
		}
	}
	page = b.result(b.post(page.path, http.StatusOK, url.Values{"column": {"Karte"}}))
	page.mustHave(t, "Record this opt-out", "K-4711")
}

// TestAmbiguousIDColumn checks that the console prompts for an ambiguous ID column, so that
// opt-outs aren't recorded under row numbers.
func TestAmbiguousIDColumn(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	putPhonePolicy(t, c, "+491715600001")
	b := open(t, c)

	page := b.result(b.upload(http.StatusOK, "list.csv", "id,visitor_id,unsubscribed\n1,v-411,yes\n",
		"permission", "newsletter/phone", "format", "auto"))
	if got, _ := page.offered(t); !slices.Equal(got, []string{"", "id", "visitor_id"}) {
		t.Fatalf("offered() = %q, want a blank option, id and visitor_id", got)
	}
	page = b.result(b.post(page.path, http.StatusOK, url.Values{"column": {"visitor_id"}}))
	page.mustHave(t, "v-411")
}
