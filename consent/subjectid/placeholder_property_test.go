package subjectid

import (
	"math/rand/v2"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/testads"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrace"
)

const kinds = `(?:account|client|contact|cookie|customer|device|email|id|kunde|member|person|` +
	`phone|subscriber|uid|user|visitor)`

// These regular expressions are the reference implementations of unsetValue and unescape.
var (
	unset = regexp.MustCompile(`(?i)(?:` +
		`(?:^|\PL)(undefined|0{8}-0{4}-0{4}-0{4}-0{12})|` +
		`^[\s<(\[{"']*(undefined)(?:[-.+_]undefined)*@[^@]*|` +
		`(?:^\s*|[<(\[{"']|[:/=|@][-_. ]*|(?:^|\PL)` + kinds + `[-_. ]+)` +
		`(null|none|nil|nan|#?n/a|\\{1,2}n|true|false|anonymous(?:user)?)|` +
		`^[\s<(\[{"']*(-1|-?0(?:[-.:0]*0)?|-?infinity)|` +
		`^\s*((?:` + kinds + `|mailto|tel|urn:uuid)[-_:/=|]{1,3})|` +
		`(?:^\s*|(?:^|\PL)` + kinds + `[-_:/=|. ]+)((?-i:Array))` +
		`)[>)\]}"'\s]*$`)

	escaped = regexp.MustCompile(`%[0-9A-Fa-f]{2}|&(?:#64|#[xX]40|commat);`)
)

// compareWithExpressions fails if the code and the regular expressions disagree about an id.
func compareWithExpressions(t *testing.T, id string) {
	t.Helper()
	var want string
	if found := unset.FindStringSubmatch(id); found != nil {
		want = strings.Join(found[1:], "")
	}
	if got := unsetValue(id); got != want {
		t.Fatalf("unsetValue(%+q) = %+q, want %+q", id, got, want)
	}

	if got, want := templateIn(id), template.FindString(id); got != want {
		t.Fatalf("templateIn(%+q) = %+q, want %+q", id, got, want)
	}

	want = escaped.ReplaceAllStringFunc(id, func(code string) string {
		char, err := strconv.ParseUint(code[1:], 16, 8)
		if err != nil {
			return "@"
		}
		return string([]byte{byte(char)})
	})
	if got := unescape(id); got != want {
		t.Fatalf("unescape(%+q) = %+q, want %+q", id, got, want)
	}
}

// idParts holds lists of fragments. Each random id is built from one of the lists.
var idParts = [][]string{
	append(strings.Fields(`0 00 - -1 1 . : / = | @ _ + # { } ( ) [ ] < > " ' \ n N a n/ \N null None
		nil NaN true falſe anonymous user uſer undefined Infinity Array tel Kunde urn:uuid x ü`),
		"x.de", " ", "\n", "\f", "\u0345", "\u212aunde", "\xff", HiddenDevice),
	append(strings.Fields(`{ } {{ }} [ ] < > ( ) % %% $ # ## @@ * | " _ __ ! = => . a id ID s EMAIL
		user recipient A 1 YOUR_ object Promise Function Async Generator function 0x1f
		&#64; &#X40; &commat; & 40 BC`), " ", " at ", "no value", "class ", "\n"),
}

func randomID(r *rand.Rand) string {
	parts := idParts[r.IntN(len(idParts))]
	var id strings.Builder
	for range 1 + r.IntN(6) {
		id.WriteString(parts[r.IntN(len(parts))])
	}
	return id.String()
}

func TestPlaceholdersMatchExpressions(t *testing.T) {
	testrace.Skip(t)
	ids := 300_000
	if !testlong.Full() {
		ids = 20_000
	}
	r := rand.New(rand.NewPCG(1, 2))
	for range ids {
		compareWithExpressions(t, randomID(r))
	}
}

func FuzzPlaceholderExpressions(f *testing.F) {
	for _, seed := range []string{
		"crm_user_null", "(-0" + HiddenDevice + ")", "undefined.undefined@x", "user:#N/A",
		"<function id at 0x7f1c>", "[AsyncGeneratorFunction: id]", "a-__DEVICE_ID__", "%a.email%",
		"%2540&#x40;", "*|A|*", "Promise {}",
	} {
		f.Add(seed)
	}
	f.Fuzz(compareWithExpressions)
}

// TestOrdinaryIDsSkipTemplateExpression checks that no ordinary id takes the slow path.
func TestOrdinaryIDsSkipTemplateExpression(t *testing.T) {
	for _, format := range testads.IDFormats {
		for _, id := range format.IDs(2000) {
			if _, fault := Checkable(id, false); fault != "" {
				t.Fatalf("Checkable(%q) error = %q, want none", id, fault)
			}
			for i := range len(id) {
				if templateMark.has(id[i]) && mayBeTemplate(id[:i], id[i], id[i+1:]) {
					t.Fatalf("mayBeTemplate(%q) = true, want false", id)
				}
			}
		}
	}
}
