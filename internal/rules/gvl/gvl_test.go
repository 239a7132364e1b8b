package gvl

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/test/testrapid"
	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"
)

const listText = `{
  "gvlSpecificationVersion": 3, "vendorListVersion": 170, "purposes": {"1": {"id": 1}},
  "vendors": {
    "8": {"id": 8, "name": "Eight\nvendors: \u2028 AB ", "purposes": [1, 12],
      "legIntPurposes": [2, 3],
      "flexiblePurposes": [1, 2, 9], "specialPurposes": [1], "cookieMaxAgeSeconds": null},
    "32": {"id": 32, "name": "Gone", "purposes": [1], "deletedDate": "2026-05-28T01:30:00.5+02:00"},
    "100": {"id": 100, "name": "", "purposes": [], "legIntPurposes": []}
  }
}`

const (
	line8   = "8: {consent: [1], interest: [2], flexible: [2]} # Eight vendors: AB\n"
	line32  = "32: {consent: [1], deleted: 2026-05-27} # Gone\n"
	line100 = "100: {}\n"

	purposes = "purposes: {ads: {bases: [consent], tcf: [1]}}\n"
)

func indented(by int, lines ...string) string {
	return spaces(by) + strings.Join(lines, spaces(by))
}

func readList(t interface{ Fatal(...any) }, text string) *List {
	list, err := Read(strings.NewReader(text))
	if err != nil {
		t.Fatal(err)
	}
	return list
}

func TestReadRejectsOtherFiles(t *testing.T) {
	for text, want := range map[string]string{
		"":                           "invalid or truncated JSON",
		"<html>":                     "invalid or truncated JSON",
		listText[:200]:               "invalid or truncated JSON",
		`{"cmps": {"2": {"id": 2}}}`: "no vendors",
		`{"vendors": {}}`:            "no vendors",
		`{"vendors": [{"id": 8, "purposeIds": [1]}]}`:                 "no vendors",
		`{"vendors": {"8": {"id": 8, "purposeIds": [1]}}}`:            "no vendors",
		`{"gvlSpecificationVersion": 2}`:                              "outdated format 2",
		`{"vendors": {"8": {"id": 9, "purposes": [1]}}}`:              `vendor "8": invalid id 9`,
		`{"vendors": {"70000": {"id": 70000, "purposes": [1]}}}`:      "be 1 to 65535",
		`{"vendors": {"8": {"id": 8, "purposes": "1"}}}`:              `vendor "8"`,
		`{"vendors": {"8": {"id": 8, "deletedDate": "28 May 2026"}}}`: "invalid deletedDate",
	} {
		_, err := Read(strings.NewReader(text))
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Read(%.40q) = %v, want an error containing %q", text, err, want)
		}
	}
	if list := readList(t, byteOrderMark+listText); list.Version != 170 {
		t.Errorf("Read(list with a BOM).Version = %d, want 170", list.Version)
	}
}

func TestUpdateKeepsTheRest(t *testing.T) {
	all := indented(4, line8, line32, line100)
	const publisher = "tcf:\n  publisher: true\n  vendors:\n"
	crlf := strings.NewReplacer("\n", "\r\n").Replace

	for _, tt := range []struct {
		name, before, after string
		selection           Selection
	}{
		{
			name:   "indented lines",
			before: "# top\n\ntcf:\n  publisher: true # we\n\n# ads\n" + purposes,
			after: "# top\n\ntcf:\n  publisher: true # we\n  vendors:\n" + all +
				"\n# ads\n" + purposes,
		},
		{
			name:   "braces",
			before: "# top\ntcf: {vendor: 755, consent: [1, 3]} # we\n# below\n\n" + purposes,
			after: "# top\ntcf: # we\n  vendor: 755\n  consent: [1, 3]\n  vendors:\n" + all +
				"# below\n\n" + purposes,
		},
		{
			name:   "nested braces on several lines",
			before: "tcf: {\n  publisher: true,\n  vendors: {7: {consent: [1]}}\n}\n" + purposes,
			after:  publisher + all + purposes,
		},
		{
			name:   "an empty list",
			before: "tcf:\n  vendors: {}\n  publisher: true\n" + purposes,
			after:  "tcf:\n  vendors:\n" + all + "  publisher: true\n" + purposes,
		},
		{
			name:   "four spaces, at the end, without a last line break",
			before: purposes + "tcf:\n    publisher: true",
			after: purposes + "tcf:\n    publisher: true\n    vendors:\n" +
				indented(8, line8, line32, line100),
		},
		{
			name:   "markers of a document",
			before: "---\n" + purposes + "tcf:\n  publisher: true\n...\n",
			after:  "---\n" + purposes + publisher + all + "...\n",
		},
		{
			name:   "from Windows",
			before: byteOrderMark + crlf("tcf: {publisher: true}\n"+purposes),
			after:  byteOrderMark + crlf(publisher+all+purposes),
		},
		{
			name:   "JSON",
			before: `{"tcf": {"publisher": true}, "purposes": {"ads": {"bases": ["consent"]}}}`,
			after: "\"tcf\":\n  \"publisher\": true\n  vendors:\n" + all +
				`"purposes": {"ads": {"bases": ["consent"]}}` + "\n",
		},
		{
			name: "comments between entries",
			before: publisher + "    # ours\n    7: {consent: [1]}\n    32: # contract 17\n" +
				"      consent: [1]\n\n    # special\n    100: { }\n" + purposes,
			after: publisher + "    # ours\n    " + line8 +
				"    32: {consent: [1], deleted: 2026-05-27} # contract 17\n\n    # special\n" +
				"    100: { }\n" + purposes,
		},
		{
			name:   "named vendors",
			before: publisher + "    7: {consent: [1]}\n    32: {}\n" + purposes,
			after: publisher + "    7: {consent: [1]}\n    " + line8 + "    32: {}\n" +
				purposes,
			selection: Selection{IDs: []int{8}},
		},
		{
			name:      "listed vendors",
			before:    publisher + "    7: {consent: [1]}\n    32: {}\n" + purposes,
			after:     publisher + "    " + line32 + purposes,
			selection: Selection{InPolicy: true},
		},
		{
			name:      "the last vendor is removed",
			before:    publisher + "    7: {consent: [1]}\n" + purposes,
			after:     publisher + purposes,
			selection: Selection{InPolicy: true},
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			list := readList(t, listText)
			list.Version = 0
			result, err := list.Update([]byte(tt.before), tt.selection)
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(tt.after, string(result.Document)); diff != "" {
				t.Errorf("Update() document mismatch (-want +got):\n%s", diff)
			}

			again, err := list.Update(result.Document, tt.selection)
			if err != nil || len(again.Changes) > 0 ||
				!bytes.Equal(again.Document, result.Document) {
				t.Errorf("second Update() = %+v, %v, want no changes", again, err)
			}
		})
	}
}

func TestOlderListIsRefused(t *testing.T) {
	for comment, want := range map[string]string{
		"":                       "vendors: # GVL version 170\n",
		" # ours":                "vendors: # ours; GVL version 170\n",
		" # GVL version 9; ours": "vendors: # GVL version 170; ours\n",
	} {
		list := readList(t, listText)
		pol := "tcf:\n  publisher: true\n  vendors:" + comment + "\n" + purposes
		result, err := list.Update([]byte(pol), Selection{})
		if err != nil || !bytes.Contains(result.Document, []byte(want)) {
			t.Fatalf("Update() with comment %q = %+v, %v, want a document containing %q",
				comment, result, err, want)
		}

		list.Version--
		_, err = list.Update(result.Document, Selection{})
		if err == nil || !strings.Contains(err.Error(), "has version 169") {
			t.Errorf("Update(older list) with comment %q = %v, want an error containing \"has "+
				"version 169\"", comment, err)
		}
	}
}

func TestUpdateErrors(t *testing.T) {
	list := readList(t, listText)
	_, err := list.Update([]byte("purposes: {a: {bases: [consent]}}"), Selection{})
	if !errors.Is(err, ErrNoTCF) {
		t.Errorf("Update(policy without tcf) = %v, want ErrNoTCF", err)
	}
	_, err = list.Update([]byte("tcf: {}"), Selection{})
	if !errors.As(err, new(*policy.Error)) {
		t.Errorf("Update(invalid policy) = %v, want a policy.Error", err)
	}

	pol := "tcf: {publisher: true}\n" + purposes
	_, err = list.Update([]byte(pol), Selection{IDs: []int{8, 9}})
	if err == nil || !strings.Contains(err.Error(), "vendor 9 not found") {
		t.Errorf("Update(unknown vendor ID) = %v, want \"vendor 9 not found\"", err)
	}
	_, err = list.Update([]byte(strings.ReplaceAll(pol, "\n", "\r")), Selection{})
	if !errors.Is(err, errLayout) {
		t.Errorf("Update(policy with CR line endings) = %v, want errLayout", err)
	}
}

// TestUpdateRecordsAddedPurposes checks that Update records the GVL version in which a vendor added
// each purpose.
func TestUpdateRecordsAddedPurposes(t *testing.T) {
	document := []byte("tcf: {publisher: true}\n" + purposes)
	for i, week := range []struct{ consent, interest, flexible, want string }{
		{"1", "2, 7", "7", "{consent: [1], interest: [2, 7], flexible: [7]}"},
		{"1, 3", "2, 7", "7", "flexible: [7], since: {3: 101}}"},
		{"1, 3", "2, 7", "2, 7", "since: {3: 101}, flexible_since: {2: 102}}"},
		{"1, 3, 7", "2", "2, 7", "since: {3: 101, 7: 103}, flexible_since: {2: 102}}"},
		{"1, 7", "2", "", "interest: [2], since: {7: 103}}"},
		{"1, 7", "2", "", "interest: [2], since: {7: 103}}"},
		{"1, 3, 7", "2", "", "since: {3: 106, 7: 103}}"},
	} {
		list := readList(t, fmt.Sprintf(`{"vendorListVersion": %d, "vendors": {"44": {"id": 44,
			"purposes": [%s], "legIntPurposes": [%s], "flexiblePurposes": [%s]}}}`,
			100+i, week.consent, week.interest, week.flexible))
		result, err := list.Update(document, Selection{})
		if err != nil {
			t.Fatal(err)
		}

		document = result.Document
		if !strings.Contains(string(document), week.want+"\n") || result.Outdated != 0 {
			t.Errorf("version %d: Update() = %s, want a line that ends in %s", 100+i, document, week.want)
		}
	}
}

// TestWeeklyUpdates applies a sequence of random vendor lists. After each update, the policy must
// match the latest list.
func TestWeeklyUpdates(t *testing.T) {
	somePurposes := rapid.SliceOfN(rapid.IntRange(0, 13), 0, 6)
	someDate := rapid.SampledFrom([]string{"", "", "2025-01-02T10:00:00Z"})
	testrapid.Check(t, func(t *rapid.T) {
		document := []byte("tcf: {publisher: true}\n" + purposes)
		for week := range rapid.IntRange(1, 4).Draw(t, "weeks") {
			vendors := map[string]vendorInFile{"99": {ID: 99, Consent: []int{1}}}
			for _, id := range rapid.SliceOfN(rapid.IntRange(1, 20), 0, 12).Draw(t, "ids") {
				vendors[strconv.Itoa(id)] = vendorInFile{
					ID: id, Name: rapid.String().Draw(t, "name"),
					Consent:  somePurposes.Draw(t, "consent"),
					Interest: somePurposes.Draw(t, "interest"),
					Flexible: somePurposes.Draw(t, "flexible"),
					Deleted:  someDate.Draw(t, "deleted"),
				}
			}
			text, err := json.Marshal(map[string]any{"vendors": vendors, "vendorListVersion": week})
			if err != nil {
				t.Fatal(err)
			}

			list := readList(t, string(text))
			result, err := list.Update(document, Selection{})
			if err != nil {
				t.Fatal(err)
			}
			document = result.Document

			pol, err := rules.ParsePolicy(document)
			if err != nil {
				t.Fatal(err)
			}
			inPolicy := entriesOf(pol)
			for id := range maps.Keys(inPolicy) {
				if !isSame(inPolicy[id], list.vendors[id].Registration) {
					t.Fatalf("vendor %d in the updated policy doesn't match the list %s; "+
						"policy:\n%s", id, text, document)
				}
			}
			const otherLines = 4
			lines := strings.Count(string(document), "\n")
			if len(inPolicy) != len(vendors) || lines != len(vendors)+otherLines {
				t.Fatalf("want exactly %d vendors, one per line, in the updated policy:\n%s",
					len(vendors), document)
			}
		}
	})
}

// FuzzUpdate checks that Update never panics and never produces an invalid policy.
func FuzzUpdate(f *testing.F) {
	f.Add(listText, "tcf: {publisher: true, vendors: {7: {consent: [1]}}} # we\n"+purposes)
	f.Add(listText, fmt.Sprintf("%stcf:\n  publisher: true\n  vendors:\n    %s", purposes, line32))
	f.Fuzz(func(t *testing.T, text, pol string) {
		list, err := Read(strings.NewReader(text))
		if err != nil {
			return
		}
		result, err := list.Update([]byte(pol), Selection{})
		if err != nil {
			return
		}
		_, err = rules.ParsePolicy(result.Document)
		if err != nil || result.Vendors != len(list.vendors) {
			t.Errorf("Update() wrote %d vendors, want %d; ParsePolicy(result) = %v, want nil",
				result.Vendors, len(list.vendors), err)
		}
	})
}
