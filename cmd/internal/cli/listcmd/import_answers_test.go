//go:build unix

package listcmd

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/creack/pty"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testwait"
	"github.com/consentd/consentd/lists"
)

// session is a command running on a pseudo-terminal.
type session struct {
	cmd      *exec.Cmd
	terminal *os.File

	mutex  sync.Mutex
	output strings.Builder // includes echoed input
	read   int             // bytes of output consumed by expect
	closed chan struct{}
}

// startSession runs a command line on a terminal.
func startSession(t *testing.T, addr string, args ...string) *session {
	t.Helper()
	s := &session{cmd: clitest.Plain.Command(t, args...), closed: make(chan struct{})}
	s.cmd.Env = append(s.cmd.Env, clitest.SettingsFor(t, addr)...)
	// A new session can't join the process group of testexec. The command ends with its terminal.
	s.cmd.SysProcAttr = nil

	var err error
	if s.terminal, err = pty.Start(s.cmd); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		s.terminal.Close()
		if t.Failed() {
			t.Logf("terminal output:\n%s", s.screen())
		}
	})
	go func() {
		defer close(s.closed)
		_, _ = io.Copy(s, s.terminal) // returns an error when the command exits
	}()
	return s
}

// Write appends to the captured terminal output.
func (s *session) Write(text []byte) (int, error) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	return s.output.Write(text)
}

// erasedLine matches a progress line that has been overwritten.
var erasedLine = regexp.MustCompile(`[^\r\n]*\r\x1b\[K`)

// screen returns the terminal output without overwritten progress lines.
func (s *session) screen() string {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	return strings.ReplaceAll(erasedLine.ReplaceAllString(s.output.String(), ""), "\r\n", "\n")
}

// expect waits for text to appear and returns the output that precedes it.
func (s *session) expect(t *testing.T, text string) (before string) {
	t.Helper()
	testwait.For(t, text, func() bool {
		rest := s.screen()[s.read:]
		at := strings.Index(rest, text)
		if at < 0 {
			return false
		}
		before = rest[:at]
		s.read += at + len(text)
		return true
	})
	return before
}

func (s *session) typeKeys(t *testing.T, keys string) {
	t.Helper()
	if _, err := s.terminal.WriteString(keys); err != nil {
		t.Fatal(err)
	}
}

// end waits for the command to exit and returns its exit code and remaining output.
func (s *session) end(t *testing.T) (code int, rest string) {
	t.Helper()
	_ = s.cmd.Wait() // the exit code reports any failure
	<-s.closed
	return s.cmd.ProcessState.ExitCode(), s.screen()[s.read:]
}

const (
	remarkHeader = "Email,Newsletter since,Confirmed,Remark\n"
	remarkList   = remarkHeader +
		"anna@example.com,2024-05-25,2024-05-26,fed up\n" +
		"berta@example.com,2024-05-25,2024-05-26,gold\n" +
		"carla@example.com,2024-05-25,2024-05-26,fed up\n" +
		"dora@example.com,2024-05-25,2024-05-26,fed up\n"
	askForAnswer = "\n> "
)

func importArgs(list string, more ...string) []string {
	return append([]string{"import", list, "--permission", "newsletter/email", "--notice-version",
		"3", "--method", "web_form", "--source", "form", "--proof", "forms/1"}, more...)
}

// TestImportAsks answers the import prompts on a terminal, and then imports the next month's list
// non-interactively with the saved answers.
func TestImportAsks(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	list := clitest.WriteFile(t, "list.csv", remarkList)
	s := startSession(t, addr, importArgs(list)...)
	const want = `
list.csv: what do these columns mean?
  1  Newsletter since  a date (4)                    consent
  2  Confirmed         a date (4)                    confirmation
  3  Remark            fed up (3, anna@example.com)  ?
  4  Remark            gold (1, berta@example.com)   ?
`
	if got := s.expect(t, "Press Enter to accept,"); got != want {
		t.Errorf("prompt =\n%s\nwant\n%s", got, want)
	}
	s.expect(t, askForAnswer)
	s.typeKeys(t, "\n")
	s.expect(t, "lines marked ? are unanswered")
	s.expect(t, askForAnswer)
	s.typeKeys(t, "1-5 out\n")
	s.expect(t, `invalid selection "1-5": use numbers from 1 to 4`)
	s.expect(t, askForAnswer)
	s.typeKeys(t, "3 4\n")
	s.expect(t, `invalid input "3 4"`)
	s.expect(t, askForAnswer)
	s.typeKeys(t, "3 no 4 nothing\n")
	s.expect(t, "anna@example.com)  wants no mail\n")
	s.expect(t, "berta@example.com)   says nothing\n")
	s.expect(t, askForAnswer)
	s.typeKeys(t, "\n")
	if code, rest := s.end(t); code != cli.ExitDone ||
		!strings.Contains(rest, "4 (4 written") {
		t.Fatalf("import exit code = %d, want 0 with 4 rows written:\n%s", code, rest)
	}
	checkReason(t, addr, "anna@example.com", "WITHDRAWN")
	checkReason(t, addr, "berta@example.com", "CONSENT")

	next := remarkHeader + "emma@example.com,2024-06-25,2024-06-26,fed up\n" +
		"fanny@example.com,2024-06-25,2024-06-26,gold\n"
	if err := os.WriteFile(list, []byte(next), 0o600); err != nil {
		t.Fatal(err)
	}
	clitest.Must(t, addr, importArgs(list)...)
	checkReason(t, addr, "emma@example.com", "WITHDRAWN")
	checkReason(t, addr, "fanny@example.com", "CONSENT")
}

// TestImportAsksOnce checks that lists with the same columns share one prompt and its answers.
// Pressing Enter must neither drop consents nor ignore explicit opt-outs.
func TestImportAsksOnce(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	folder := t.TempDir()
	for _, class := range []string{"1a", "1b", "Choir"} {
		list := fmt.Sprintf("Email,Glad to hear from us,Since\nyes%s@example.com,yes,2024-05-25\n"+
			"no%s@example.com,no,2024-05-25\n", class, class)
		if err := os.WriteFile(filepath.Join(folder, class+".csv"), []byte(list), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	s := startSession(t, addr, importArgs(folder)...)
	s.expect(t, "and 2 more with the same columns: what do these columns mean?")
	s.expect(t, "no (3), yes (3)  ?\n")
	s.expect(t, askForAnswer)
	s.typeKeys(t, "\n")
	s.expect(t, askForAnswer)
	s.typeKeys(t, "1 yes\n")
	s.expect(t, askForAnswer)
	s.typeKeys(t, "\n")
	if code, rest := s.end(t); code != cli.ExitDone || !strings.Contains(rest, "3 consents, 3 withdrawals") {
		t.Fatalf("import exit code = %d, want 0 with 3 consents and 3 withdrawals:\n%s", code, rest)
	}
}

// TestImportAsksAboutTexts checks the prompts for a column with many distinct values. The values
// get a separate screen, with likely opt-outs listed first.
func TestImportAsksAboutTexts(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	list := remarkHeader + "z@example.com,2024-05-25,2024-05-26,please leave me in peace\n"
	for i := range 120 {
		list += fmt.Sprintf("a%d@example.com,2024-05-25,2024-05-26,met at fair %d\n", i, i)
	}
	s := startSession(t, addr, importArgs(clitest.WriteFile(t, "list.csv", list))...)
	s.expect(t, " more  asked next\n")
	s.expect(t, askForAnswer)
	s.typeKeys(t, "\n")
	s.expect(t, "  1  please leave me in peace (1)  z@example.com     wants no mail\n")
	s.expect(t, askForAnswer)
	s.typeKeys(t, "back\n")
	s.expect(t, " more  asked next\n")
	s.expect(t, askForAnswer)
	s.typeKeys(t, "\n")
	for range 2 {
		s.expect(t, askForAnswer)
		s.typeKeys(t, "rest nothing\n")
		s.expect(t, "says nothing\n")
		s.expect(t, askForAnswer)
		s.typeKeys(t, "\n")
	}
	if code, rest := s.end(t); code != cli.ExitDone ||
		!strings.Contains(rest, "121 (121 written") {
		t.Fatalf("import exit code = %d, want 0 with 121 rows written:\n%s", code, rest)
	}
	checkReason(t, addr, "z@example.com", "WITHDRAWN")
	checkReason(t, addr, "a119@example.com", "CONSENT")
}

// TestImportAsksForContacts imports a list of children with two parent addresses per row and no
// dates or proofs. A prompt answer for one parent must not apply to the other.
func TestImportAsksForContacts(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	list := clitest.WriteFile(t, "list.csv", "Child,Mother e-mail,Father e-mail,Newsletter,Notes\n"+
		"Ole,ole.m@example.com,ole.f@example.com,yes,Father wants no more mails\n")
	s := startSession(t, addr, "import", list, "--permission", "newsletter/email")
	s.expect(t, "Where does this list come from?")
	s.typeKeys(t, "1\n")
	s.expect(t, "  2  Father e-mail\n")
	s.expect(t, "Number (Enter for 1): ")
	s.typeKeys(t, "1 2\n")
	s.expect(t, "ole.m@example.com)  wants no mail\n")
	s.expect(t, askForAnswer)
	s.typeKeys(t, "2 nothing\n")
	s.expect(t, askForAnswer)
	s.typeKeys(t, "\n")
	for _, answer := range []string{"2024-09-01", "paper", "school", "forms/9", "3"} {
		s.expect(t, "(Enter to skip) ")
		s.typeKeys(t, answer+"\n")
	}
	s.expect(t, "Importing the list again for column Father e-mail:")
	s.expect(t, "ole.f@example.com)  wants no mail\n")
	s.expect(t, askForAnswer)
	s.typeKeys(t, "\n")
	if code, rest := s.end(t); code != cli.ExitDone {
		t.Fatalf("import exit code = %d, want 0:\n%s", code, rest)
	}
	got := clitest.Ask(t, addr, "subject", "show", "ole.m@example.com")
	if !strings.Contains(got.Stdout, "GIVEN  2024-09-01") {
		t.Errorf("subject show ole.m@example.com = %+v, want a consent given on 2024-09-01", got)
	}
	checkReason(t, addr, "ole.f@example.com", "WITHDRAWN")
}

// TestImportAsksForOrigin checks that a purchased list grants no permission and doesn't affect
// existing subscribers. Its opt-outs are recorded only with an explicit --method. The first prompt
// has no default. The list has no dates, which triggers the prompts.
func TestImportAsksForOrigin(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	const own = "Email,Newsletter since,Confirmed,Unsubscribed\n" +
		"ilse@example.com,2024-05-25,2024-05-26,\njoerg@example.com,2024-05-25,2024-05-26,\n"
	clitest.Must(t, addr, importArgs(clitest.WriteFile(t, "own.csv", own))...)
	list := clitest.WriteFile(t, "agency.csv", "Email,Newsletter,Unsubscribed\n"+
		"ilse@example.com,yes,\njoerg@example.com,yes,2025-02-03\nstranger@example.com,yes,\n")
	for _, command := range [][]string{{"import"}, {"audit", "--format", "auto"}} {
		s := startSession(t, addr, append(command, list, "--permission", "newsletter/email")...)
		for _, typed := range []string{"\n", "2\n"} {
			s.expect(t, "Type 1 or 2: ")
			s.typeKeys(t, typed)
		}
		if command[0] == "import" { // import saves the answer for audit
			s.expect(t, askForAnswer)
			s.typeKeys(t, "\n")
		}
		code, rest := s.end(t)
		if code != cli.ExitDone || !strings.Contains(rest, "1 row with an opt-out or a bounce") ||
			!strings.Contains(rest, "--method bought_list") {
			t.Fatalf("%s exit code = %d, want 0, 1 opt-out reported and a --method hint:\n%s",
				command[0], code, rest)
		}
		checkReason(t, addr, "joerg@example.com", "CONSENT")
	}
	for _, flag := range []string{"--dry-run", "--confirmed"} {
		said := clitest.Ask(t, addr, importArgs(list, "--method", "bought_list", flag)...).Stderr
		if strings.Count(said, "row opts out") != 1 ||
			!strings.Contains(said, "existing subscriber joerg@") {
			t.Errorf("import %s stderr = %q, want 1 opt-out warning for joerg@", flag, said)
		}
	}
	checkReason(t, addr, "ilse@example.com", "CONSENT")
	checkReason(t, addr, "joerg@example.com", "WITHDRAWN")
	checkReason(t, addr, "stranger@example.com", "NO_CONSENT")
}

// TestOptOutsForAllRowsOfBoughtList checks that opt-outs declared with --all-rows apply even if the
// list was purchased.
func TestOptOutsForAllRowsOfBoughtList(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	for i, kind := range []string{"withdrawn", "left.csv=withdrawn"} {
		id := fmt.Sprintf("left%d@example.com", i)

		// Two email columns make the list ambiguous, which triggers the prompts.
		list := "Mother e-mail,Father e-mail\n" + id + ",father@example.com\n"
		s := startSession(t, addr, "import", clitest.WriteFile(t, "left.csv", list),
			"--permission", "newsletter/email", "--all-rows", kind)
		s.expect(t, "Type 1 or 2: ")
		s.typeKeys(t, "2\n")
		s.expect(t, "Number (Enter for 1): ")
		s.typeKeys(t, "\n")
		if code, rest := s.end(t); code != cli.ExitDone {
			t.Fatalf("import exit code = %d, want 0:\n%s", code, rest)
		}
		checkReason(t, addr, id, "WITHDRAWN")
	}
}

// TestBoughtListNamesEachID checks that the warnings cover subscribers who are opted out through an
// alias in the row or a linked id.
func TestBoughtListNamesEachID(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	clitest.Must(t, addr, importArgs(clitest.WriteFile(t, "own.csv", "Email,Newsletter since,Confirmed\n"+
		"second@example.com,2024-05-25,2024-05-26\nhome@example.com,2024-05-25,2024-05-26\n"))...)
	clitest.Must(t, addr, "record", "link", "home@example.com", "work@example.com")
	list := clitest.WriteFile(t, "agency.csv", "Email,Email 2,Status\n"+
		"first@example.com,second@example.com,unsubscribed\nwork@example.com,,unsubscribed\n")
	said := clitest.Ask(t, addr,
		importArgs(list, "--method", "bought_list", "--column", "Email", "--dry-run")...).Stderr
	if strings.Count(said, "row opts out") != 2 ||
		!strings.Contains(said, ":2: row opts out existing subscriber second@") ||
		!strings.Contains(said,
			":3: row opts out existing subscriber under an id linked to work@") {
		t.Errorf("import stderr = %q, want 2 opt-out warnings, for the alias and the linked id",
			said)
	}
}

// TestMeanings checks how prompt input assigns meanings to columns and values. No input may
// accidentally turn an opt-out into a consent, or apply to a value that wasn't displayed.
func TestMeanings(t *testing.T) {
	question := func(value string, proposal lists.Answer) lists.Question {
		return lists.Question{Value: value, Rows: 1, Proposal: proposal}
	}
	yesNo := lists.Choice{Column: "Xyz", Questions: []lists.Question{question("yes", ""),
		question("no", "")}}
	read, remarks := yesNo, lists.Choice{Column: "Remark", HasRemarks: true,
		Questions: []lists.Question{question("fed up with it", lists.WantsNoMail), question("gold", "")}}
	read.ReadAs, read.Proposal = "consent", lists.AsRead
	codes := lists.Choice{Column: "Code"}
	for i := range 30 {
		codes.Questions = append(codes.Questions, question(fmt.Sprint("code ", i), ""))
	}
	mixed := codes
	mixed.Proposal = ""
	mixed.Questions = append(slices.Clone(codes.Questions), question("nope", ""), question("no", ""))
	rest := lists.Choice{HasRemarks: true, Questions: []lists.Question{question(lists.OtherTexts, "")}}
	for _, tt := range []struct {
		column lists.Choice
		word   string
		want   string // meanings of the column and its last value
	}{
		{yesNo, "no", "yes: says nothing, no: wants no mail, wants no mail"},
		{yesNo, "reversed", "yes: wants no mail, wants no mail"},
		{yesNo, "yes", "yes: wants mail, wants no mail"},
		{read, "yes", "refused"}, {read, "confirmed", "refused"}, {read, "no", "refused"},
		{read, "nothing", "says nothing, as detected"},
		{remarks, "nothing", "asked next, says nothing"}, {remarks, "yes", "asked next, wants mail"},
		{codes, "yes", "asked next, wants mail"}, {codes, "reversed", "refused"},
		{mixed, "no", "asked next, wants no mail"}, {mixed, "nothing", "asked next, wants no mail"},
		{rest, "nothing", "refused"}, {rest, "yes", "refused"}, {rest, "out", "left out, left out"},
	} {
		line, got := newColumnLine(&tt.column), "refused"
		if err := line.set(tt.word); err == nil {
			last := line.texts[len(line.texts)-1]
			got = line.text("newsletter/email") + ", " + last.text("newsletter/email")
		}
		if got != tt.want {
			t.Errorf("set(%q) on column %+v = %q, want %q", tt.word, tt.column, got, tt.want)
		}
		if fresh := newColumnLine(&tt.column); fresh.isLong && fresh.meaning != eachText {
			t.Errorf("newColumnLine(%+v).meaning = %v, want eachText for a long column",
				tt.column, fresh.meaning)
		}
		if len(line.texts) > 0 && line.texts[0].isSet && line.texts[0].meaning == lists.WantsMail {
			t.Errorf("set(%q) marked value %q as a consent, want any other meaning",
				tt.word, line.texts[0].name)
		}
	}
}

// TestImportUnanswered checks that nothing is recorded if the prompts are aborted by Ctrl-C or EOF.
func TestImportUnanswered(t *testing.T) {
	t.Parallel()
	for name, key := range map[string]string{"Ctrl-C": "\x03", "end of input": "\x04"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			addr := clitest.ShareServer(t)
			s := startSession(t, addr, importArgs(clitest.WriteFile(t, "list.csv", remarkList))...)
			s.expect(t, askForAnswer)
			s.typeKeys(t, key)
			code, rest := s.end(t)
			if code != cli.ExitFailed || !strings.Contains(rest, "nothing was recorded") {
				t.Errorf("import exit code = %d, want ExitFailed and \"nothing was recorded\":\n%s",
					code, rest)
			}
			got := clitest.Ask(t, addr, "subject", "show", "anna@example.com")
			if !strings.Contains(got.Stderr, "nothing is recorded") {
				t.Errorf("subject show after an aborted import = %+v, want no record", got)
			}
		})
	}
}

func checkReason(t *testing.T, addr, subject, want string) {
	t.Helper()
	got := clitest.Ask(t, addr, "check", subject, "newsletter/email")
	if !strings.Contains(got.Stdout, want) {
		t.Errorf("check %s = stdout %q, stderr %q, want %s", subject, got.Stdout, got.Stderr, want)
	}
}

// TestImportWritesQuestions checks that non-interactive import and audit write their open questions
// to the answers file, and succeed once it is filled in.
func TestImportWritesQuestions(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	list := clitest.WriteFile(t, "list.csv", remarkList)
	answers := filepath.Join(t.TempDir(), "answers.yaml")
	audit := []string{"audit", list, "--permission", "newsletter/email", "--answers", answers}
	for _, args := range [][]string{audit, importArgs(list, "--answers", answers)} {
		got := clitest.Ask(t, addr, args...)
		if got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, answers) {
			t.Errorf("%s exit code = %d, want ExitFailed and the answers file path on stderr:\n%s",
				args[0], got.Code, got.Stderr)
		}
	}
	text, err := os.ReadFile(answers)
	if err != nil {
		t.Fatal(err)
	}
	filled := strings.NewReplacer("fed up:", "fed up: no", "gold:", "gold: nothing").Replace(
		string(text))
	if err := os.WriteFile(answers, []byte(filled), 0o600); err != nil {
		t.Fatal(err)
	}
	clitest.Must(t, addr, importArgs(list, "--answers", answers)...)
	clitest.Must(t, addr, audit...)
	checkReason(t, addr, "anna@example.com", "WITHDRAWN")
	checkReason(t, addr, "berta@example.com", "CONSENT")
}

// TestImportWithoutAnswersFile runs a non-interactive import with an unwritable answers file.
func TestImportWithoutAnswersFile(t *testing.T) {
	t.Parallel()
	answers := filepath.Join(t.TempDir(), "missing", "answers.yaml")
	got := clitest.Ask(t, clitest.ShareServer(t), importArgs(clitest.WriteFile(t, "list.csv",
		remarkList), "--answers",
		answers)...)
	if got.Code != cli.ExitFailed || strings.Contains(got.Stderr, "fill in") ||
		!strings.Contains(got.Stderr, "add --answers FILE") {
		t.Errorf("import exit code = %d, want ExitFailed and only an --answers hint:\n%s",
			got.Code, got.Stderr)
	}
}

// TestImportRemarkBesideAddress checks that a cell with extra text next to the email address is
// rejected.
func TestImportRemarkBesideAddress(t *testing.T) {
	t.Parallel()
	list := clitest.WriteFile(t, "list.csv",
		"Email,Newsletter since\nold: anna@example.com,2024-05-25\n")
	got := clitest.Ask(t, clitest.ShareServer(t), importArgs(list)...)
	if got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, "correct the row") {
		t.Errorf("import exit code = %d, want ExitFailed and \"correct the row\":\n%s",
			got.Code, got.Stderr)
	}
}

// TestPromptsSanitizeControlCharacters checks that control characters in a list don't reach the
// terminal through the prompts.
func TestPromptsSanitizeControlCharacters(t *testing.T) {
	t.Parallel()
	list := clitest.WriteFile(t, "list.csv", remarkHeader+
		"anna@example.com,2024-05-25,2024-05-26,fed\x1b[2J up\n")
	s := startSession(t, clitest.ShareServer(t), importArgs(list)...)
	if got := s.expect(t, askForAnswer); strings.Contains(got, "\x1b") {
		t.Errorf("terminal output = %q, want no escape sequences", got)
	}
}
