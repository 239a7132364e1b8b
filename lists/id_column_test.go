package lists

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/lib/textfile"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// fakeRecords implements Records for a permission based on legitimate interest.
type fakeRecords struct {
	objectors, consenters string // ids, separated by spaces
	others                string // ids with records for another permission
	noCount, noCheck      bool
	asked                 int // total number of ids looked up
}

func hasWord(text, word string) bool { return strings.Contains(" "+text+" ", " "+word+" ") }

func (f *fakeRecords) Count(_ context.Context, ids []string) (known int, _ error) {
	if f.noCount {
		return 0, errors.ErrUnsupported
	}
	if len(ids) == 0 || len(ids) > lookupSize {
		return 0, fmt.Errorf("got %d ids in one call, want 1 to lookupSize", len(ids))
	}

	f.asked += len(ids)
	all := f.objectors + " " + f.consenters + " " + f.others
	for _, id := range ids {
		if hasWord(all, id) {
			known++
		}
	}
	return known, nil
}

func (f *fakeRecords) Check(_ context.Context, ids []string) ([]consent.Reason, error) {
	if f.noCheck {
		return nil, errors.ErrUnsupported
	}

	f.asked += len(ids)
	reasons := make([]consent.Reason, len(ids))
	for i, id := range ids {
		switch {
		case id == "":
		case hasWord(f.objectors, id):
			reasons[i] = consent.ReasonObjected
		case hasWord(f.consenters, id):
			reasons[i] = consent.ReasonConsent
		default:
			reasons[i] = consent.ReasonLegitimateInterest
		}
	}
	return reasons, nil
}

// doubtOf calls ConfirmColumn. It returns the candidate columns if the guessed id column is
// rejected, the name of any other missing option, or "" on success.
func doubtOf(t *testing.T, r *Reader, records Records, use ColumnUse) string {
	t.Helper()
	err := r.ConfirmColumn(t.Context(), records, use)
	why, isDoubt := errors.AsType[*RowError](err)
	switch {
	case !isDoubt:
		noError(t, err)
		return ""
	case why.Missing() == OptionColumn:
		return strings.Join(why.Columns(), ",")
	}
	return string(why.Missing())
}

const (
	visits    = "id,visitor_id\n1,411\n2,412\n"
	customers = "customer_id,email\n411,a@example.com\n412,b@example.com\n"
	users     = "id,email,name\n411,a@example.com,Al\n412,b@example.com,Bo\n"
)

var forReco = ColumnUse{Permission: "reco"}

// TestGuessForFilter checks id column detection with a caller that is allowed to use Count, Check,
// or both.
func TestGuessForFilter(t *testing.T) {
	for _, tt := range []struct{ name, list, column, objectors, want string }{
		{"only the rival has records", visits, "", "412", "id,visitor_id"},
		{"the guess has a record by chance", visits, "", "1 412", "id,visitor_id"},
		{"only the guess has records", visits, "", "2", ""},
		{"no records", visits, "", "", ""},
		{"a named column", visits, "id", "412", ""},
		{"an address", customers, "", "412", "email,customer_id"},
		{"an address with records", customers, "", "b@example.com", ""},
		{"a float", "id,user\n1,412.0\n", "", "412", "id,user"},
		{"an unknown name", "id,reviewer\n1,r411\n2,r412\n", "", "1 r412", "id,reviewer"},
		{"amounts", "id,spent\n1,411\n2,412\n", "", "412", ""},
		{"amounts beside an address", "email,points\na@example.com,412\n", "", "412", ""},
		{"other ids", "id,thing_id\n1,412\n", "", "412", "id,thing_id"},
		{"an owner", "id,owner_id\n1,412\n", "", "412", "id,owner_id"},
		{"user names", "id,name\n1,al\n2,bo\n", "", "1 bo", "id,name"},
		{"ages", "id,age\n1,25\n", "", "25", ""},
		{"items", "user_id,item_id,rating\n411,412,5\n", "", "412 5", ""},
		{"row keys", "id,user_id\n1,411\n2,412\n", "", "1 412", ""},
		{"a row key with a record", "id,user_id\n1,411\n2,412\n", "", "1", ""},
		{"a row key that is a code", "customerId,_id\n411,k1\n", "", "k1", ""},
		{"a uid beside a user", "uid,user_id\n1,411\n", "", "1", "user_id,uid"},
		{"codes beside a user", "user_id,ref\n7,c-412\n", "", "c-412", "user_id,ref"},
		{"friends", "user_id,friend\nc-1,c-412\nc-412,c-1\n", "", "c-412", ""},
		{"a phone", "user_id,phone\n7,+49 171 3920001\n", "", "+491713920001", "user_id,phone"},
		{"no header", "411,a@example.com\n412,b@example.com\n", "", "412", "column 2,column 1"},
		{"a row that looks like a header", "411,web\n412,email\n413,web\n", "", "412", "email,412"},
		{"colons", "411::F::25\n412::M::35\n", "", "412", "Separator"},
		{"spaces", "A1X 0\nB2Y 1\n", "", "B2Y", "Separator"},
		{"a position without the delimiter", "411#F\n412#M\n", "1", "412", "Separator"},
		{"whole ids with records", "shop::411\nshop::412\n", "", "shop::411 412", ""},
		{"phone numbers", "+49 171 3920001\n", "", "49 171", ""},
		{"a position", "410,242,3\n411,377,1\n", "1", "411", ""},
		{"a name or a position", "name,1\nAl,412\n", "1", "412", "NoHeader"},
		{"a header or a person", "1,2\n3,4\n", "1", "1", "NoHeader"},
		{"pandas or a position", "0,1\n412,7\n", "1", "412", "NoHeader"},
		{"pandas", "0,1\n7,412\n", "1", "7 412", ""},
	} {
		for _, records := range []fakeRecords{{}, {noCount: true}, {noCheck: true}} {
			records.objectors = tt.objectors
			o := onlyIDs
			o.Column = tt.column
			r := openList(t, o, writeList(t, "list.csv", tt.list))
			equal(t, fmt.Sprintf("%s, %+v", tt.name, records), doubtOf(t, r, &records, forReco), tt.want)
		}
	}
}

func TestGuessWithRecordsInBothColumns(t *testing.T) {
	const doubt = "email,customer_id"
	for _, tt := range []struct {
		name, permission string
		records          fakeRecords
		want             string
	}{
		{"linked ids", "reco", fakeRecords{objectors: "412 b@example.com"}, ""},
		{"no checks", "reco", fakeRecords{objectors: "412 b@example.com", noCheck: true}, doubt},
		{"other permissions", "reco", fakeRecords{objectors: "b@example.com", others: "411"}, ""},
		{"two people", "reco", fakeRecords{objectors: "412 a@example.com"}, doubt},
		{"e-mails", "newsletter/email", fakeRecords{objectors: "412"}, ""},
		{"letters", "newsletter/post", fakeRecords{objectors: "412"}, doubt},
	} {
		r := openList(t, onlyIDs, writeList(t, "list.csv", customers))
		equal(t, tt.name, doubtOf(t, r, &tt.records, ColumnUse{Permission: tt.permission}), tt.want)
	}
}

func TestGuessForImport(t *testing.T) {
	const objected, granted = consentv1.EventKind_EVENT_KIND_OBJECTED,
		consentv1.EventKind_EVENT_KIND_GRANTED
	const doubt = "email,customer_id"
	for _, tt := range []struct {
		name, list string
		kind       consentv1.EventKind
		records    fakeRecords
		want       string
	}{
		{"a new server", visits, objected, fakeRecords{}, "id,visitor_id"},
		{"consents of row numbers", visits, granted, fakeRecords{}, "id,visitor_id"},
		{"a record by chance", visits, objected, fakeRecords{others: "1"}, "id,visitor_id"},
		{"known ids", visits, objected, fakeRecords{others: "1 2"}, ""},
		{"an unknown name", "id,reviewer\n1,r411\n", objected, fakeRecords{}, "id,reviewer"},
		{"amounts", "id,spent\n1,411\n", objected, fakeRecords{others: "411"}, ""},
		{"prices", "id,spent\n1,\"$1,204.50\"\n", objected, fakeRecords{}, ""},
		{"missing amounts", "id,spent\n1,\n", objected, fakeRecords{}, ""},
		{"a row key with a record", "id,user_id\n1,411\n", objected, fakeRecords{others: "1"}, ""},
		{"words", "id,plan\n1,basic\n", objected, fakeRecords{}, ""},
		{"row keys", "id,user_id\n1,411\n", objected, fakeRecords{}, ""},
		{"a migration", "user_id,consent,updated_at\n7,false,2023-01-02\n", 0, fakeRecords{}, ""},
		{"opt-outs", customers, objected, fakeRecords{}, doubt},
		{"a table of users", users, objected, fakeRecords{}, "email,id"},
		{"consents of users", users, granted, fakeRecords{}, ""},
		{"users by address", users, objected, fakeRecords{others: "a@example.com"}, ""},
		{"consents", customers, granted, fakeRecords{}, ""},
		{"known addresses", customers, objected, fakeRecords{others: "a@example.com"}, ""},
		{"known customers", customers, granted, fakeRecords{others: "411"}, doubt},
		{"both known", customers, objected, fakeRecords{others: "411 a@example.com"}, doubt},
		{"two consents", customers, objected, fakeRecords{consenters: "411 a@example.com"}, doubt},
		{"no role", customers, objected, fakeRecords{noCount: true, noCheck: true}, doubt},
	} {
		o := Options{Format: Auto, Permission: "reco", AllRows: tt.kind}
		r := openList(t, o, writeList(t, "list.csv", tt.list))
		use := ColumnUse{Permission: "reco", IsLasting: true}
		equal(t, tt.name, doubtOf(t, r, &tt.records, use), tt.want)
	}

	o := Options{Format: Auto, Permission: "reco", AllRows: objected, Column: "1"}
	r := openList(t, o, writeList(t, "list.csv", "name,1\nAl,412\n"))
	use := ColumnUse{Permission: "reco", IsLasting: true}
	equal(t, "a name or a position", doubtOf(t, r, &fakeRecords{}, use), "NoHeader")
}

// warnedColumns collects the column names from warnings, starting with the guessed column.
type warnedColumns []string

func (w *warnedColumns) WarnGuess(_, column string, others []string) {
	*w = append(append(*w, column), others...)
}

func TestGuessWithWarning(t *testing.T) {
	const refused = "refused"
	for _, tt := range []struct{ name, list, recorded, want string }{
		{"customers", customers, "", "email,customer_id"},
		{"users", users, "", "email,id"},
		{"no header", "411,a@example.com\n", "", "column 2,column 1"},
		{"a cookie id", "user_id,cookie_id\n7,8\n", "", "user_id,cookie_id"},
		{"a cookie", "user_id,cookie\n7,c-8\n", "", "user_id,cookie"},
		{"a numeric client id", "user_id,ga_client_id\n7,8\n", "", "user_id,ga_client_id"},
		{"a device", "user_id,idfa\n7,6D92078A-8246\n", "", "user_id,idfa"},
		{"a row key", "id,user_id\n1,411\n", "", ""},
		{"other data", "user_id,item_id,browser,account_balance\n7,8,Firefox,9\n", "", ""},
		{"a confirmed address", customers, "b@example.com", ""},
		{"a confirmed user", "user_id,session_id\n6,8\n7,9\n", "7", ""},
		{"records under the rival", customers, "412", refused},
		{"records under both", customers, "412 a@example.com", refused},
		{"records under a cookie id", "user_id,cookie_id\n7,8\n", "8", refused},
		{"a row key as the guess", visits, "", refused},
		{"unsplit lines", "id\n411::F\n412::M\n", "412", refused},
	} {
		for _, permission := range []string{"newsletter", "reco"} {
			const objected = consentv1.EventKind_EVENT_KIND_OBJECTED
			o := Options{Format: Auto, Permission: permission, AllRows: objected}
			r := openList(t, o, writeList(t, "list.csv", tt.list))

			var got warnedColumns
			use := ColumnUse{Permission: permission, IsLasting: true, Warner: &got}
			if r.ConfirmColumn(t.Context(), &fakeRecords{others: tt.recorded}, use) != nil {
				got = append(got, refused)
			}

			// For opt-outs from a non-messaging permission, an uncertain id column is an error
			// rather than a warning.
			want := tt.want
			if permission == "reco" && want != "" {
				want = refused
			}
			equal(t, tt.name+" for "+permission, strings.Join(got, ","), want)
		}
	}
}

// TestGuessInLongStream puts the only id with a record in the last row, beyond the in-memory
// buffer.
func TestGuessInLongStream(t *testing.T) {
	const rows = 2500
	var list strings.Builder
	list.WriteString("id,visitor_id,padding\n")
	text := "a " + strings.Repeat("x", textfile.SpoolMemoryBytes/rows+100)
	for i := range rows {
		fmt.Fprintf(&list, "%d,v%[1]d,%s\n", i+1, text)
	}

	for objector, want := range map[string]string{"v2500": "id,visitor_id", "2500": ""} {
		o := onlyIDs
		o.Stdin = strings.NewReader(list.String())
		r := openList(t, o, "-")
		equal(t, objector, doubtOf(t, r, &fakeRecords{objectors: objector}, forReco), want)
		equal(t, "rows afterwards", len(readAll(t, r)), rows)
	}
}

func TestPartsShareEvidence(t *testing.T) {
	r := openList(t, onlyIDs, writeList(t, "part-0.csv", "id,user_id\n1,411\n"),
		writeList(t, "part-1.csv", "id,user_id\n2,412\n"))
	equal(t, "doubt", doubtOf(t, r, &fakeRecords{objectors: "1 412"}, forReco), "")
}

func TestClearColumnNeedsNoLookup(t *testing.T) {
	for _, list := range []string{"411\n412\n", "user_id,item_id,rating\n411,7,4.5\n"} {
		var records fakeRecords
		doubtOf(t, openList(t, onlyIDs, writeList(t, "list.csv", list)), &records, forReco)
		equal(t, list, records.asked, 0)
	}
}
