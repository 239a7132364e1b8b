package console

import (
	"archive/zip"
	"bytes"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/lib/textfile"
)

func TestListTitle(t *testing.T) {
	const german = 1
	for name, want := range map[string]string{
		"a.csv":                              "a.csv",
		`a, sheet "b.csv`:                    `a, sheet "b.csv`,
		textfile.SheetLabel("a.xlsx", "Mai"): "a.xlsx, Blatt „Mai“",
		textfile.SheetLabel("a.xlsx", "Mai") + " (2)": "a.xlsx, Blatt „Mai“ (2)",
		textfile.SheetLabel("a.xlsx", `19" Racks`):    `a.xlsx, Blatt „19" Racks“`,
	} {
		if got := listTitle(name, german); got != want {
			t.Errorf("listTitle(%q) = %q, want %q", name, got, want)
		}
	}
}

func TestUncalculatedFormulaIsExplained(t *testing.T) {
	t.Parallel()
	var book bytes.Buffer
	archive := zip.NewWriter(&book)
	for name, text := range map[string]string{
		"[Content_Types].xml": `<Types/>`,
		"_rels/.rels":         `<r><Relationship Type="/officeDocument" Target="b.xml"/></r>`,
		"_rels/b.xml.rels":    `<r><Relationship Id="s" Type="/worksheet" Target="s.xml"/></r>`,
		"b.xml":               `<b xmlns:r="r"><sheets><sheet name="A" r:id="s"/></sheets></b>`,
		"s.xml": `<worksheet><sheetData><row><c t="str"><v>email</v></c></row>` +
			`<row><c t="str"><v>al@firma.de</v></c></row>` +
			`<row><c><f>B1</f></c></row></sheetData></worksheet>`,
	} {
		part, err := archive.Create(name)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := io.WriteString(part, text); err != nil {
			t.Fatal(err)
		}
	}
	if err := archive.Close(); err != nil {
		t.Fatal(err)
	}

	b := open(t, newClient(t))
	page := b.result(b.upload(http.StatusOK, "list.xlsx", book.String(),
		"permission", "newsletter/email", "format", "records"))
	if want := rowProblems[withoutResult][0]; !strings.Contains(page.text, want) {
		t.Errorf("page = %s\nwant it to contain %q", page.text, want)
	}
}
