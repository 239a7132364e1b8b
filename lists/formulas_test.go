package lists

import (
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/table"
	"github.com/consentd/consentd/internal/test/testrapid"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"pgregory.net/rapid"
)

func TestEscapeID(t *testing.T) {
	for _, id := range []string{"7", "-7", "-Ab7c_2xQ", "@anna", "+491713920001", "'tis",
		"+Ab/7c2xQAb7c2xQAb7c2w=="} {
		equal(t, id, table.EscapeID(id), id)
	}
	for _, id := range []string{"=A1", "+1+1", "@SUM(A1)", "-2+cmd|x", " =1", "'-a", "''=a"} {
		equal(t, id, table.EscapeID(id), "'"+id)
	}
}

// TestOutputPreservesIDs checks that ids survive two round trips through the report writer or the
// copy writer, and that no id is written as a formula.
func TestOutputPreservesIDs(t *testing.T) {
	testrapid.Check(t, func(rt *rapid.T) {
		id := rapid.StringMatching(`'{0,2}[-+=@]?[a1][a1+(]{0,3}x`).Draw(rt, "id")
		list := "user_id,name\n" + id + ",=1+1\n"

		for range 2 {
			r := openList(t, onlyIDs, writeList(t, "list.csv", list))
			var out strings.Builder
			if rapid.Bool().Draw(rt, "report") {
				w := must[*Writer](rt)(NewWriter(&out, r, "decision", "reason"))
				writeRows(t, w, r, "ALLOW", "CONSENT")
			} else {
				writeRows(t, must[*Writer](rt)(NewCopyWriter(&out, r)), r)
			}

			list = out.String()
			row := readList(t, onlyIDs, list)[0]
			equal(rt, list, row.Fields[1], "'=1+1")

			// Only a report says that its ids are escaped. In a copy, both readings apply.
			isAlias := table.EscapeData(id) != id && slices.Contains(row.AlsoKnownAs, id)
			if row.Subject != id && !isAlias {
				rt.Fatalf("ids of %q = %q and %q, want %q", list, row.Subject, row.AlsoKnownAs, id)
			}
			if cell := strings.Split(list, "\n")[1]; strings.HasPrefix(cell, "=") {
				rt.Fatalf("output has the formula %q", cell)
			}
		}
	})
}

func TestCopyOfDataTable(t *testing.T) {
	const list = "user_id,item,score,text\n=a,-Ab7c,-inf,@anna thanks\n-b,-2+3,-0.5,=A1\n"
	for permission, want := range map[string]string{
		"reco":            "'=a,-Ab7c,-inf,@anna thanks\n-b,'-2+3,-0.5,'=A1\n",
		"newsletter/post": "'=a,'-Ab7c,'-inf,'@anna thanks\n-b,'-2+3,-0.5,'=A1\n",
	} {
		o := onlyIDs
		o.Permission = permission
		r := openList(t, o, writeList(t, "list.csv", list))
		var out strings.Builder
		writeRows(t, must[*Writer](t)(NewCopyWriter(&out, r)), r)
		equal(t, permission, out.String(), "user_id,item,score,text\n"+want)
	}
}

func TestOptOutOfEscapedID(t *testing.T) {
	o := Options{Format: Auto, Permission: "reco", AllRows: consentv1.EventKind_EVENT_KIND_WITHDRAWN}
	var subjects []string
	for _, event := range readList(t, o, "user_id\n'-Ab7c\n")[0].Events {
		subjects = append(subjects, event.GetSubject())
	}
	equal(t, "subjects", subjects, []string{"'-Ab7c", "-Ab7c"})
}
