package lists

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/consentd/consentd/internal/test/testrapid"
)

const officeList = "E-Mail;Newsletter seit;Bemerkung;Xyz\n" +
	"anna@x.example;2024-01-02;;ja\n" +
	"bert@x.example;2024-01-02;abgemeldet;ja\n" +
	"cora@x.example;2024-01-02;Ist sauer;ja\n" +
	"dina@x.example;2024-01-02;ist  sauer;nein\n" +
	"elif@x.example;2024-01-02;;nein\n"

// TestAnswers answers the questions about a list's unrecognized values, saves the answers, and
// reuses them for a second list.
func TestAnswers(t *testing.T) {
	path := filepath.Join(t.TempDir(), "answers.yaml")
	o := exportOptions
	o.Answers = must[*Answers](t)(LoadAnswers(path))
	r := openList(t, o, writeList(t, "list.csv", officeList))
	questions := r.Questions()
	equal(t, "questions", questions, []Question{
		{File: "list.csv", Column: "Bemerkung", Value: "Ist sauer", Rows: 2,
			Examples: []string{"cora@x.example", "dina@x.example"}},
		{File: "list.csv", Column: "Xyz", Value: "ja", Rows: 2,
			Examples: []string{"anna@x.example", "cora@x.example"}},
		{File: "list.csv", Column: "Xyz", Value: "nein", Rows: 2,
			Examples: []string{"dina@x.example", "elif@x.example"}},
	})
	for i, answer := range []Answer{WantsNoMail, WantsMail, SaysNothing} {
		o.Answers.Set(r, questions[i], answer)
	}
	equal(t, "open questions", len(r.Questions()), 0)
	const want = "agreed no no no agreed"
	equal(t, "after the answers", outcomesOf(t, r), want)

	noError(t, o.Answers.Save(path, r))
	o.Answers = must[*Answers](t)(LoadAnswers(path))
	next := strings.ToUpper(officeList) + "FINN@X.EXAMPLE;2024-01-02;;VIELLEICHT\n"
	r = openList(t, o, writeList(t, "next.csv", next))
	if open := r.Questions(); len(open) != 1 || open[0].Value != "VIELLEICHT" {
		t.Errorf("Questions() for next.csv = %v, want one question about VIELLEICHT", open)
	}
	equal(t, "the next list", outcomesOf(t, r), want+" UNKNOWN_STATUS")
	r = openList(t, o, writeList(t, "list.csv", strings.Replace(officeList, "Xyz", "Zyx", 1)))
	equal(t, "questions with another column", len(r.Questions()), 3)
	left := openList(t, o, writeList(t, "abgemeldet.csv", officeList))
	if got := outcomesOf(t, left); strings.Contains(got, "agreed") {
		t.Errorf("outcomes for an unsubscribe list = %q, want no consents", got)
	}
}

// TestTitleQuestions checks that an ambiguous file name or section title raises a question about
// whether all its rows are opt-outs.
func TestTitleQuestions(t *testing.T) {
	const rows = "Email,Newsletter since\na@x.example,2024-01-02\n"
	for name, list := range map[string]string{
		"removed duplicates.csv": rows,
		"list.csv":               rows + "Removed duplicates,\nb@x.example,2024-01-02\n",
	} {
		o := exportOptions
		o.Answers = &Answers{}
		r := openList(t, o, writeList(t, name, list))
		questions := r.Questions()
		if len(questions) != 1 || questions[0].Column != TitleColumn {
			t.Fatalf("%s: Questions() = %v, want one question about the title", name, questions)
		}
		o.Answers.Set(r, questions[0], WantsNoMail)
		if got := outcomesOf(t, r); !strings.HasSuffix(got, "no") {
			t.Errorf("%s: outcomes = %q, want an opt-out in the last row", name, got)
		}
	}
}

// TestAnswersFile saves the open questions to a file and edits the file as a user would.
func TestAnswersFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "answers.yaml")
	list := writeList(t, "list.csv", "E-Mail;Newsletter seit;Xyz\na@x.example;2024-01-02;no\n"+
		"b@x.example;2024-01-02;1\nc@x.example;2024-01-02;weg: für immer\n")
	noError(t, (&Answers{}).Save(path, openList(t, exportOptions, list)))
	text := string(must[[]byte](t)(os.ReadFile(path)))
	const about = `- permission: newsletter/email
  columns: [E-Mail, Newsletter seit, Xyz]
  answers:
`
	hasText(t, "the file", text, "\n"+about+`    Xyz:
      "1": # rows: 1
      no: # rows: 1
      'weg: für immer': # rows: 1
`)
	noError(t, must[*Answers](t)(LoadAnswers(path)).Save(path, nil))
	equal(t, "after another list", string(must[[]byte](t)(os.ReadFile(path))), text)

	o := exportOptions
	filled := strings.NewReplacer(`"1": #`, `"1": yes #`, `no: #`, `no: Nothing #`,
		`immer': #`, `immer': no #`).Replace(text)
	for answers, want := range map[string]string{
		filled: "agreed agreed no",
		strings.Replace(text, "Xyz:", "Xyz: nothing", 1): "agreed agreed UNKNOWN_STATUS",
		about + "    Xyz: nothing":                       "agreed agreed UNKNOWN_STATUS",
		about + "    Xyz: yes":                           "no agreed UNKNOWN_STATUS",
	} {
		o.Answers = must[*Answers](t)(LoadAnswers(writeList(t, "a.yaml", answers)))
		equal(t, answers, outcomesOf(t, openList(t, o, list)), want)
		// The answers apply to every list with the same columns.
		same := writeList(t, "same.csv", string(must[[]byte](t)(os.ReadFile(list))))
		equal(t, answers, outcomesOf(t, openList(t, o, list, same)), want+" "+want)
	}
}

// TestNewValues checks that a column-wide answer also covers new numbers, dates and codes. New free
// text is flagged for review, because the user hadn't seen it when answering.
func TestNewValues(t *testing.T) {
	o := exportOptions
	o.Answers = must[*Answers](t)(LoadAnswers(writeList(t, "a.yaml", "- permission: newsletter/email\n"+
		"  columns: [Email, Newsletter since, Remark]\n  answers:\n    Remark: nothing\n")))
	for value, want := range map[string]string{
		"41": "agreed", "2024-05-06": "agreed", "K-417": "agreed", "120.00 €": "agreed",
		"yes": "agreed", "STOP2024": "no", "raus24": "no",
		"unconfirmed": "UNKNOWN_STATUS", "waiting": "UNKNOWN_STATUS",
		"fed up with us": "UNKNOWN_STATUS", "sauer": "UNKNOWN_STATUS", "no mails": "no",
	} {
		equal(t, value, outcomes(t, o, "Email,Newsletter since,Remark\na@x.example,2024-01-02,"+value+"\n"), want)
	}
}

// TestOtherTexts loads the "(other texts)" answer that released versions wrote for values beyond a
// limit. The answer must not allow a consent for a row with new free text.
func TestOtherTexts(t *testing.T) {
	const list = "Email,Newsletter since,Remark\na@x.example,2024-01-02,fed up with us\n" +
		"b@x.example,2024-01-02,K-417\nc@x.example,2024-01-02,no\n"
	for answer, want := range map[Answer]string{
		SaysNothing: "UNKNOWN_STATUS agreed UNKNOWN_STATUS",
		WantsMail:   "UNKNOWN_STATUS agreed UNKNOWN_STATUS",
		WantsNoMail: "no no no",
		LeftOut:     "LEFT_OUT LEFT_OUT LEFT_OUT",
	} {
		o := exportOptions
		o.Answers = must[*Answers](t)(LoadAnswers(writeList(t, "a.yaml",
			"- permission: newsletter/email\n  columns: [Email, Newsletter since, Remark]\n"+
				"  answers:\n    Remark:\n      (other texts): "+string(answer)+"\n")))
		equal(t, string(answer), outcomes(t, o, list), want)
	}
}

// TestAnswerAboveValues sets the column-wide answer "yes" for a yes/no column. This resolves both
// values, so the saved file lists only the free-text value as unanswered.
func TestAnswerAboveValues(t *testing.T) {
	path := filepath.Join(t.TempDir(), "answers.yaml")
	list := writeList(t, "list.csv", "Email,Keep me posted,Since\na@x.example,yes,2024-01-05\n"+
		"b@x.example,no,2024-01-06\nc@x.example,sometimes,2024-01-06\n")
	o := exportOptions
	noError(t, (&Answers{}).Save(path, openList(t, o, list)))
	text := string(must[[]byte](t)(os.ReadFile(path)))
	text = strings.Replace(text, "Keep me posted:\n", "Keep me posted: yes\n", 1)
	o.Answers = must[*Answers](t)(LoadAnswers(writeList(t, "a.yaml", text)))
	r := openList(t, o, list)
	equal(t, "rows", outcomesOf(t, r), "agreed no UNKNOWN_STATUS")
	noError(t, o.Answers.Save(path, r))
	_, saved, _ := strings.Cut(string(must[[]byte](t)(os.ReadFile(path))), "Keep me posted:\n")
	equal(t, "the file", saved, "      (all others): yes\n      sometimes: # rows: 1\n")
}

// TestWrongAnswers checks that LoadAnswers rejects invalid or contradictory answers.
func TestWrongAnswers(t *testing.T) {
	const list = "- permission: newsletter/email\n  columns: [E-Mail, Xyz]\n  answers:\n    Xyz:\n"
	for text, want := range map[string]string{
		"- answers: {Xyz: {x: perhaps}}": "line 1", "- answers: [x]": "line 1",
		"- questions: {}": "line 1", "x: y": "line 1", "- answers: {x: {y: [no]}}": "line 1",
		list + "      has enough: no\n      Has  Enough: yes\n":            "no and yes",
		list + "      has enough: no\n" + list + "      has enough: yes\n": "no and yes",
	} {
		_, err := LoadAnswers(writeList(t, "answers.yaml", text))
		hasText(t, text, err, want)
	}
}

// TestLeftOut answers LeftOut for the remark column. Rows with a remark never produce a consent,
// regardless of their other cells.
func TestLeftOut(t *testing.T) {
	mapped := exportOptions
	mapped.Format, mapped.Columns = CSV, map[string]string{"granted_at": "opted_in_to_emails_at"}
	for name, o := range map[string]Options{"by name": exportOptions, "mapped": mapped} {
		for _, left := range []string{"", "2023-01-02"} {
			o.Answers = &Answers{}
			r := openList(t, o, writeList(t, "list.csv", "Email,unsubscribed_from_emails_at,"+
				"opted_in_to_emails_at,Remark\na@x.example,"+left+",2024-01-02,xyz\n"))
			o.Answers.Set(r, Question{Column: "Remark"}, LeftOut)
			for _, row := range readAll(t, r) {
				if slices.ContainsFunc(row.Events, isConsent) || left == "" && row.Err == nil {
					t.Errorf("%s, unsubscribed at %q: row = %s, want it skipped without a consent",
						name, left, formatRow(row))
				}
			}
		}
	}
}

// TestAnswersOfSameNames answers a question about one of two files with the same name.
func TestAnswersOfSameNames(t *testing.T) {
	const list = "Email,Newsletter since,Xyz\na@x.example,2024-01-02,x\n"
	o := exportOptions
	o.Answers = &Answers{}
	r := openList(t, o, writeList(t, "l.csv", list), writeList(t, "l.csv", list))
	o.Answers.Set(r, r.Questions()[0], SaysNothing)
	equal(t, "rows", outcomesOf(t, r), "agreed UNKNOWN_STATUS")
}

// TestChoicesEnd answers all choices for random lists, including follow-up choices. The process
// must terminate, and no answer may override a clear opt-out.
func TestChoicesEnd(t *testing.T) {
	columns := rapid.SampledFrom([]string{"Newsletter", "Status", "Unsubscribed", "Remark", "Xyz",
		"Consent form", "Name", "Complaint", "Signed up"})
	cells := rapid.SampledFrom([]string{"", "yes", "no", "x", "-", "2024-01-02", "subscribed", "maybe",
		"please leave me in peace", "Left", "gold", "active"})
	answers := []Answer{WantsNoMail, SaysNothing, LeftOut, WantsMail}
	path := filepath.Join(t.TempDir(), "answers.yaml")
	testrapid.Check(t, func(rt *rapid.T) {
		header := rapid.SliceOfNDistinct(columns, 1, 4, rapid.ID).Draw(rt, "header")
		list := "Email,Newsletter since," + strings.Join(header, ",") + ",Note\n"
		for i := range 6 {
			row := rapid.SliceOfN(cells, len(header), len(header)).Draw(rt, "row")
			list += fmt.Sprintf("a%d@x.example,2024-01-02,%s,\n", i, strings.Join(row, ","))
		}
		list = strings.TrimSuffix(list, "\n") + "unsubscribed\n"
		o := exportOptions
		o.Answers = &Answers{}
		r := openList(t, o, writeList(t, "list.csv", list))
		for rounds := 0; len(r.Choices()) > 0; rounds++ {
			for _, c := range r.Choices() {
				if rounds == 4 {
					rt.Fatalf("Choices() still returns %+v after 4 rounds, want none; list:\n%s",
						c, list)
				}
				answer := rapid.SampledFrom(answers).Draw(rt, "answer")
				if c.ReadAs != "" && answer != SaysNothing && answer != LeftOut {
					answer = AsRead
				}
				o.Answers.Choose(r, c, answer)
			}
			noError(t, o.Answers.Save(path, nil))
			o.Answers = must[*Answers](t)(LoadAnswers(path))
			r = openList(t, o, writeList(t, "list.csv", list))
		}
		got := strings.Fields(outcomesOf(t, r))
		if last := got[len(got)-1]; last != "no" && last != "objected" ||
			slices.Contains(got, "UNKNOWN_STATUS") {
			rt.Fatalf("outcomes = %s, want no UNKNOWN_STATUS and an opt-out in the last row; "+
				"list:\n%s", got, list)
		}
	})
}

// TestNoProposalForUnknownWords checks that SaysNothing isn't proposed for section titles, or for
// words that could be an opt-out in another language.
func TestNoProposalForUnknownWords(t *testing.T) {
	const list = "Email,Newsletter since,Hírlevelet kér\na@x.example,2024-01-02,%s\n%s\n" +
		"b@x.example,2024-01-02,%s\n"
	for cells, want := range map[[3]string]Answer{
		{"igen", "", "nem"}:         Unanswered,
		{"", "Fed up with us:", ""}: Unanswered,
		{"", "Nechtějí poštu", ""}:  Unanswered,
		{"", "Odhlášení", ""}:       Unanswered,
	} {
		text := fmt.Sprintf(list, cells[0], cells[1], cells[2])
		choices := openList(t, exportOptions, writeList(t, "list.csv", text)).Choices()
		last := choices[len(choices)-1]
		if last.HasRemarks {
			last = last.Texts()[0]
		}
		equal(t, text, last.Proposal, want)
	}
}

func TestSaveAnswersFollowsSymlink(t *testing.T) {
	link, target := filepath.Join(t.TempDir(), "link"), filepath.Join(t.TempDir(), "answers.yaml")
	noError(t, os.Symlink(target, link))

	noError(t, (&Answers{}).Save(link, nil))
	if text, err := os.ReadFile(target); !strings.HasPrefix(string(text), answersComment) {
		t.Errorf("ReadFile(symlink target) = %q, %v, want the saved answers", text, err)
	}
}
