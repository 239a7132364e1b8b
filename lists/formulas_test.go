package lists

import (
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/consentd/consentd/internal/test/testrapid"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

func TestEscapeID(t *testing.T) {
	for _, id := range []string{"7", "-7", "-Ab7c_2xQ", "@anna", "+491713920001", "'tis",
		"+Ab/7c2xQAb7c2xQAb7c2w=="} {
		equal(t, id, EscapeID(id), id)
	}
	for _, id := range []string{"=A1", "+1+1", "@SUM(A1)", "-2+cmd|x", " =1", "'-a", "''=a"} {
		equal(t, id, EscapeID(id), "'"+id)
	}
}

// TestOutputPreservesIDs checks that ids survive two round trips through the report writer or the
// copy writer.
func TestOutputPreservesIDs(t *testing.T) {
	testrapid.Check(t, func(rt *rapid.T) {
		id := rapid.StringMatching(`'{0,2}[-+=@]?[a1][a1+(]{0,3}x`).Draw(rt, "id")
		list := "user_id,name\n" + id + ",=1+1\n"

		for range 2 {
			r := openList(t, onlyIDs, writeList(t, "list.csv", list))
			var out strings.Builder
			if rapid.Bool().Draw(rt, "report") {
				w := must[*Writer](rt)(NewDefusedWriter(&out, r, "decision", "reason"))
				writeRows(t, w, r, "ALLOW", "CONSENT")
			} else {
				writeRows(t, must[*Writer](rt)(NewCopyWriter(&out, r)), r)
			}

			list = out.String()
			row := readList(t, onlyIDs, list)[0]
			equal(rt, list, []string{row.Subject, row.Fields[1]}, []string{id, "'=1+1"})
		}
	})
}

func TestCopyOfDataTable(t *testing.T) {
	const list = "user_id,item,score,text\n=a,-Ab7c,-inf,@anna thanks\n-b,-2+3,-0.5,=A1\n"
	for permission, want := range map[string]string{
		"reco":            "=a,-Ab7c,-inf,@anna thanks\n-b,'-2+3,-0.5,'=A1\n",
		"newsletter/post": "=a,'-Ab7c,'-inf,'@anna thanks\n-b,'-2+3,-0.5,'=A1\n",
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
