package lists

import (
	"bytes"
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/protoevent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

var update = flag.Bool("update", false, "rewrite testdata/shop.golden")

const shop = "../examples/shop/"

// shopNow is the current time for the shop's lists and decisions.
var shopNow = time.Date(2026, 11, 2, 9, 0, 0, 0, time.UTC)

// shopLists are the example shop's lists, with the options from its README.
var shopLists = []struct {
	file string
	o    Options
}{
	{"mailchimp.zip",
		Options{Format: Mailchimp, Permission: "newsletter/email", NoticeVersion: 3, Now: shopNow}},
	{"newsletter.csv",
		Options{Format: Auto, Permission: "newsletter/email", NoticeVersion: 3, Now: shopNow}},
	{"kunden.csv",
		Options{Format: CSV, Permission: "newsletter/email", Now: shopNow, Zone: time.UTC,
			Encoding: "windows-1252",
			Columns: map[string]string{
				"subject": "E-Mail", "facts_at": "Kunde seit", "customer": "Kunde",
				"address_from_sale": "Adresse beim Kauf erhalten",
				"opt_out_notice":    "Hinweis auf Widerspruch", "contract_active": "Vertrag aktiv",
				"birth_date": "Geburtsdatum", "country": "Land",
			}}},
	{"fair-2017.csv",
		Options{Format: CSV, Permission: "newsletter/email", Now: shopNow, Zone: time.UTC,
			Columns: map[string]string{
				"granted_at": "Signed on", "notice_version": "Notice", "proof": "Form",
				"method": "Method", "source": "Source",
			}}},
	{"calls.ndjson", Options{Format: NDJSON, Now: shopNow}},
	{"segment.csv", subjectsOnly},
}

// TestShopLists compares all rows of the example shop's lists with a golden file. Run it with
// -update after an intended change.
func TestShopLists(t *testing.T) {
	var got bytes.Buffer
	for _, list := range shopLists {
		r := openList(t, list.o, shop+list.file)
		fmt.Fprintf(&got, "== %s: %q\n", list.file, r.Header())
		for _, schema := range r.Schemas() {
			fmt.Fprintf(&got, "%s: %v, not used %v\n", schema.File, schema.Columns, schema.Unused)
		}
		rejected := 0
		rows := readAll(t, r)
		for _, row := range rows {
			if row.Err != nil {
				rejected++
			}
			fmt.Fprintf(&got, "%s:%d %s: %s\n", row.File, row.Line, row.Subject, formatRow(row))
		}
		fmt.Fprintf(&got, "%d rows, %d rejected, %d duplicates\n\n", len(rows), rejected,
			r.Duplicates())
	}
	golden := filepath.Join("testdata", "shop.golden")
	if *update {
		noError(t, os.WriteFile(golden, got.Bytes(), 0o600))
	}
	equal(t, "the lists", got.String(), string(must[[]byte](t)(os.ReadFile(golden))))
}

// TestShopZIPContents checks that the ZIP contains the three exports.
func TestShopZIPContents(t *testing.T) {
	texts := func(paths ...string) (rows []string) {
		for _, row := range readAll(t, openList(t, mailchimpOptions, paths...)) {
			rows = append(rows, row.File+" "+formatRow(row))
		}
		return rows
	}
	const export = "_email_audience_export_7c1d09e4f2.csv"
	equal(t, "rows", texts(shop+"mailchimp.zip"),
		texts(shop+"subscribed"+export, shop+"unsubscribed"+export, shop+"cleaned"+export))
}

// TestShopREADME compares the tables in examples/shop/README.md with the decisions after importing
// the shop's lists. The address is in backticks in the first cell of a row, and the expected
// decision is the first word in capitals in the last cell.
func TestShopREADME(t *testing.T) {
	readme := string(must[[]byte](t)(os.ReadFile(shop + "README.md")))
	pol, names := parsePolicy(t, must[[]byte](t)(os.ReadFile(shop+"policy.yaml")))
	var (
		history   = map[string][]event.Event{}
		addresses = regexp.MustCompile("`([^`]+@[^`]+)`")
		reasons   = regexp.MustCompile("`([A-Z_]+)`")
		file      string
		tried     int
	)
	decide := func(subject string) consent.Decision {
		permission := "newsletter/email"
		if file == "calls.ndjson" {
			permission = "newsletter/phone"
		}
		record := rules.FoldHistory(history[normalizeSubject(subject)],
			rules.FoldContext{Tenant: 1, Names: names, Index: 1})
		return rules.Decide(pol.Permission(permission), record,
			rules.Question{SimilarGoods: file == "kunden.csv"}, consent.TimeOf(shopNow))
	}
	for text := range strings.Lines(readme) {
		if heading, found := strings.CutPrefix(text, "## Expected results: `"); found {
			file, _, _ = strings.Cut(heading, "`")
			counts := map[string]int{}
			for _, subject := range readShopList(t, file, history) {
				counts[decide(subject).Reason.String()]++
			}
			if file == "mailchimp.zip" {
				var parts []string
				for _, reason := range slices.Sorted(maps.Keys(counts)) {
					parts = append(parts, fmt.Sprintf("%s %d", reason, counts[reason]))
				}
				hasText(t, "the README", strings.ReplaceAll(readme, "\n", " "),
					"Decisions by reason: "+strings.Join(parts, ", ")+".")
			}
		}
		cells := strings.Split(text, "|")
		if len(cells) != 5 || !reasons.MatchString(cells[3]) {
			continue
		}
		want := strings.TrimSpace(cells[3])
		for _, address := range addresses.FindAllStringSubmatch(cells[1], -1) {
			tried++
			d := decide(address[1])
			if d.Reason.String() != reasons.FindStringSubmatch(want)[1] ||
				d.Allowed != strings.HasPrefix(want, "ALLOW") {
				t.Errorf("Decide(%s) = %s (allowed: %t), want %s as in the README",
					address[1], d.Reason, d.Allowed, want)
			}
		}
	}
	if tried < 50 {
		t.Errorf("found %d addresses in the README tables, want at least 50; has the table format "+
			"changed?", tried)
	}
}

// readShopList appends the events in one of the shop's lists to history, and returns the list's
// subjects. Each event must pass the server's validation.
func readShopList(t *testing.T, file string, history map[string][]event.Event) (found []string) {
	t.Helper()
	for _, list := range shopLists {
		if list.file != file {
			continue
		}
		for _, row := range readAll(t, openList(t, list.o, shop+file)) {
			for _, e := range row.Events {
				ev := protoevent.Event(e)
				noError(t, event.Validate(ev))
				subject := normalizeSubject(row.Subject)
				history[subject] = append(history[subject], ev)
			}
			if row.Err == nil && !row.Duplicate {
				found = append(found, row.Subject)
			}
		}
		return found
	}
	t.Fatalf("the README refers to %s, which is missing from shopLists", file)
	return nil
}

func parsePolicy(t *testing.T, document []byte) (*policy.Policy, *event.Names) {
	t.Helper()
	pol, names, err := must[*policy.Policy](t)(rules.ParsePolicy(document)).Bind(1,
		&event.Names{})
	noError(t, err)
	return pol, names
}
