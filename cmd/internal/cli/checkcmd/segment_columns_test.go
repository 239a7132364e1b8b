package checkcmd

import (
	"compress/gzip"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
)

// keepColumnsArgs returns a command line that filters files with the given contents.
func keepColumnsArgs(t *testing.T, flags string, files ...string) []string {
	t.Helper()
	args := strings.Fields("segment reco --keep-columns " + flags)
	for _, text := range files {
		args = append(args, "--in", clitest.WriteFile(t, "part", text))
	}
	return args
}

func gzipped(text string) string {
	var packed strings.Builder
	w := gzip.NewWriter(&packed)
	io.WriteString(w, text)
	w.Close()
	return packed.String()
}

// numberedRows formats a row for each of n ids, starting at 100.
func numberedRows(format string, n int) string {
	var rows strings.Builder
	for i := range n {
		fmt.Fprintf(&rows, format, 100+i)
	}
	return rows.String()
}

func TestKeepColumns(t *testing.T) {
	t.Parallel()
	addr := startWithObjectors(t, 2)
	clitest.Must(t, addr, "record", "object", "=7", "reco")

	for _, tt := range []struct {
		name, flags string
		files       []string
		want        string
	}{
		{"order and repeated ids", "--column id",
			[]string{"n,id\na,3\nb,2\n\"c,\n\"\"d\",1\n\ne,3\nf,2.0\ng,NA\nh,4,5\ni,'=7\n"},
			"n,id\na,3\n\"c,\n\"\"d\",1\ne,3\n"},
		{"nobody allowed", "--column id", []string{"id,n\n2,a\n"}, "id,n\n"},
		{"delimiter and encoding", "--column id --only allow --encoding windows-1252",
			[]string{"id;city\r\n1;K\xf6ln\r\n2;Kiel\r\n"}, "id;city\r\n1;K\xf6ln\r\n"},
		{"no header", "--column 1 --delimiter ::", []string{"1::5\n2::4\n"}, "1::5\n"},
		{"other columns have no meaning", "--column id",
			[]string{"id,unsubscribed\n1,yes\n3,perhaps\n,anna@example.org unsubscribed\n"},
			"id,unsubscribed\n1,yes\n3,perhaps\n"},
		{"aliases in several files", "--column id --also-column device",
			[]string{"id,device\n1,\n3,=a\n", gzipped("id,device\n1,2\n4,\n")},
			"id,device\n3,'=a\n4,\n"},
		{"JSON with different keys", "--column u.id",
			[]string{
				`{"u": {"id": 9007199254740993}, "x": [1.0, null, "=<"]}` + "\n" + `{"u":{"id":2}}`,
				gzipped(`{"y":1}` + "\n" + `{"y":2,"u":{"id":"3"}}`),
			},
			`{"u":{"id":9007199254740993},"x":[1.0,null,"=<"]}` + "\n" +
				`{"y":2,"u":{"id":"3"}}` + "\n"},
		{"JSON with aliases", "--column id --also-column device",
			[]string{`[{"id":1}, {"id":3}, {"id":1,"device":2}]`}, `{"id":3}` + "\n"},
		{"many chunks", "--column id",
			[]string{"id,n\n" + numberedRows("%d,a\n2,b\n", 30_000)},
			"id,n\n" + numberedRows("%d,a\n", 30_000)},
	} {
		t.Run(tt.name, func(t *testing.T) {
			args := keepColumnsArgs(t, tt.flags, tt.files...)
			for _, name := range []string{"out.csv", "out.jsonl"} {
				out := filepath.Join(t.TempDir(), name)
				got := clitest.Ask(t, addr, append(args, "--out", out)...)
				text, _ := os.ReadFile(out)
				hasWarning := strings.Contains(got.Stderr, "not JSON")
				if got.Code != cli.ExitDone || string(text) != tt.want || hasWarning {
					t.Errorf("%s = %.200q, want %.200q; result: %+v", name, text, tt.want, got)
				}
			}
		})
	}
}

func TestKeepColumnsEscapesLikeAudit(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	policy := interestPolicy +
		"  orders: {bases: [legitimate_interest], assessment: a, notice_at_collection: true, " +
		"channels: {email: }}"
	clitest.Must(t, addr, "policy", "apply", clitest.WriteFile(t, "policy.yaml", policy))
	list := clitest.WriteFile(t, "list.csv", "id,=n\n=1+1,=A1\n3,-0.5\n4,-1+A1\n5,-inf\n")

	for permission, last := range map[string]string{"reco": "-inf", "orders/email": "'-inf"} {
		want := "id,'=n\n'=1+1,'=A1\n3,-0.5\n4,'-1+A1\n5," + last + "\n"
		got := clitest.Must(t, addr, "segment", permission, "--in", list, "--column", "id",
			"--keep-columns")
		audited := clitest.Must(t, addr, "audit", list, "--permission", permission,
			"--column", "id", "--format", "csv", "--only", "allow", "--out", "-")
		if got != want || audited != want {
			t.Errorf("%s: segment = %q, audit = %q, want %q", permission, got, audited, want)
		}
	}
}

func TestKeepColumnsRefusesDifferentFiles(t *testing.T) {
	t.Parallel()
	addr := startWithObjectors(t)

	for _, second := range []string{
		"user_id,m\n3,a\n", "n,user_id\na,3\n", "user_id\n3\n", "user_id;n\n3;a\n", "3\n",
		`{"user_id":3,"n":"a"}`,
	} {
		got := clitest.Ask(t, addr, keepColumnsArgs(t, "--column 1", "user_id,n\n1,a\n", second)...)
		if got.Code != cli.ExitFailed || got.Stdout != "" ||
			!strings.Contains(got.Stderr, "pass only matching files") {
			t.Errorf("segment with second file %q = %+v, want a refusal", second, got)
		}
	}
}

func TestKeepColumnsOfDirectory(t *testing.T) {
	t.Parallel()
	addr := startWithObjectors(t)

	const part = "user_id,clicks\n1,5\n"
	for _, tt := range []struct {
		name, text string
		want       int
	}{
		{"part-1.csv", part, cli.ExitDone},
		{"part-1.csv", "", cli.ExitDone},
		{"_SUCCESS", "", cli.ExitDone},
		{"README.txt", "The nightly export.\n", cli.ExitDone},
		{"part-1.csv", "uid,clicks\n3,5\n", cli.ExitFailed},
		{"part-1.jsonl", `{"uid": 3}`, cli.ExitFailed},
		{"part-1.csv.bz2", "BZh", cli.ExitFailed},
		{"more.dat", part, cli.ExitFailed},
	} {
		dir := filepath.Dir(clitest.WriteFile(t, "part-0.csv", part))
		if err := os.WriteFile(filepath.Join(dir, tt.name), []byte(tt.text), 0o600); err != nil {
			t.Fatal(err)
		}

		got := clitest.Ask(t, addr, append(keepColumnsArgs(t, "--column user_id"), "--in", dir)...)
		if got.Code != tt.want {
			t.Errorf("segment beside %s = %+v, want exit code %d", tt.name, got, tt.want)
		}
	}
}

func TestKeepColumnsCopiesNoRowAsAHeader(t *testing.T) {
	t.Parallel()
	addr := startWithObjectors(t)

	for _, tt := range []struct{ flags, table, want string }{
		{"--column 1", "alice,42\n123,3\n124,4\n125,1\n", ""},
		{"", "alice\n123\n124\n125\n", ""},
		{"--column 1", "userId,n\n123,3\n", "userId,n\n123,3\n"},
		{"--column who", "who,n\n123,3\n", "who,n\n123,3\n"},
	} {
		got := clitest.Ask(t, addr, keepColumnsArgs(t, tt.flags, tt.table)...)
		isRefused := got.Code == cli.ExitFailed && strings.Contains(got.Stderr, "--no-header")
		if got.Stdout != tt.want || isRefused != (tt.want == "") {
			t.Errorf("segment %s of %q = %+v, want %q", tt.flags, tt.table, got, tt.want)
		}
	}
}

func TestSegmentUsageErrorsNameTheFlag(t *testing.T) {
	t.Parallel()
	for args, want := range map[string]string{
		"segment reco a.csv":                             "--in FILE",
		"segment reco --in a.csv b.csv":                  "--in FILE",
		"segment reco --in a.csv --keep-columns -o json": "add --out FILE",
	} {
		got := clitest.Run(t, strings.Fields(args)...)
		if got.Code != cli.ExitUsage || !strings.Contains(got.Stderr, want) {
			t.Errorf("consentd %s = %+v, want a usage error with %q", args, got, want)
		}
	}
}

// TestKeepColumnsFailsHalfWay checks that a failure leaves neither a file nor a partial row.
func TestKeepColumnsFailsHalfWay(t *testing.T) {
	t.Parallel()
	addr := startWithObjectors(t)

	// The file lacks the end of its last gzip block.
	table := gzipped("n,id\n" + numberedRows("some text,customer-%d\n", 60_000))
	filterTo := func(out string) string {
		args := keepColumnsArgs(t, "--column id", table[:len(table)-100])
		got := clitest.Ask(t, addr, append(args, "--out", out)...)
		if got.Code != cli.ExitFailed {
			t.Errorf("segment --out %s = %d, %q, want the read error", out, got.Code, got.Stderr)
		}
		return got.Stdout
	}

	if got := filterTo("-"); got != "" && !strings.HasSuffix(got, "\n") {
		t.Errorf("output ends with %q, want a whole row", got[max(0, len(got)-40):])
	}

	dir := t.TempDir()
	filterTo(filepath.Join(dir, "out.csv"))
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("output directory = %v, %v, want no files", left, err)
	}
}

func TestKeepColumnsReportsEscapedCells(t *testing.T) {
	t.Parallel()
	addr := startWithObjectors(t, 2)

	for _, tt := range []struct{ name, flags, table, want string }{
		{"allowed rows", "", "id,a,b\n1,-0.12;0.33,+5%\n2,=A1,=A2\n3,x,=A3\n", "escaped 3 cells "},
		{"header", "", "id,=a\n1,x\n", "escaped 1 cell "},
		{"JSON summary", "-o json", "id,a\n1,+5%\n", "escaped 1 cell "},
		{"many chunks", "--new-ids", "id,a\n" + numberedRows("%d,+5%%\n", 12_000),
			"escaped 12000 cells "},
		{"only a denied row", "", "id,a\n1,x\n2,=A1\n", ""},
		{"ids, numbers and escaped cells", "", "id,a\n-7a,-0.5\n3,'=A1\n", ""},
		{"id that is a formula", "", "id,a\n=1+1,x\n", "escaped 1 cell "},
		{"JSON Lines", "", `{"id":1,"=a":"+5%"}`, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			args := keepColumnsArgs(t, "--column id "+tt.flags, tt.table)
			got := clitest.Ask(t, addr, append(args, "--out", filepath.Join(t.TempDir(), "out"))...)
			if got.Code != cli.ExitDone || !strings.Contains(got.Stderr, tt.want) {
				t.Errorf("segment = %+v, want success and the message %q", got, tt.want)
			}
			if warns := strings.Contains(got.Stderr, "never escaped"); warns != (tt.want != "") {
				t.Errorf("segment = %+v, want a warning: %t", got, !warns)
			}
		})
	}
}
