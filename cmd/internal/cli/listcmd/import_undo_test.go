package listcmd

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/consentd/consentd/cmd/internal/backoffice/importer"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/undo"
	"github.com/consentd/consentd/internal/test/clitest"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// TestUndoImport imports a list as withdrawn by mistake, undoes the import, and imports the list
// again. Opt-outs that were also recorded separately must survive the undo.
func TestUndoImport(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	const permission = "newsletter/email"
	list := clitest.WriteFile(t, "list.csv",
		"Email,Date\nanna@example.com,2024-05-25\nberta@example.com,2024-05-25\n"+
			"carla@example.com,2024-05-25\ndora@example.com,2024-05-25\n")
	for _, name := range []string{"anna", "berta", "carla", "dora"} {
		grantAndConfirm(t, addr, name+"@example.com")
	}
	allowed := func(name string) bool {
		t.Helper()
		return clitest.Ask(t, addr, "check", name+"@example.com", permission).Code == cli.ExitDone
	}
	wrong := []string{"import", list, "--permission", permission, "--all-rows", "withdrawn",
		"--map", "subject=Email", "-o", "json"}
	first := clitest.Decode[ImportOutput](t, clitest.Must(t, addr, wrong...))
	if first.Number == 0 || first.Written+first.Unchanged+first.Superseded != 4 {
		t.Fatalf("import = %+v, want an import number and 4 accepted rows", first)
	}
	other := clitest.WriteFile(t, "other.csv", "Email\nberta@example.com\n")
	clitest.Must(t, addr, "import", other, "--permission", permission, "--all-rows", "withdrawn")
	clitest.Must(t, addr, "record", "withdraw", "carla@example.com", permission)
	if allowed("anna") || allowed("berta") {
		t.Fatal("anna or berta is allowed after the withdrawal, want both denied")
	}

	number := fmt.Sprint(first.Number)
	text := clitest.Must(t, addr, append(wrong[:len(wrong)-2:len(wrong)-2], "--undo", number)...)
	for _, want := range []string{
		"2 answers changed: 2 now ALLOW, 0 now DENY", "later events still apply to 2 ids:",
		"berta@example.com (list.csv:3)", "carla@example.com (list.csv:4)",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("import --undo = %q, want it to contain %q", text, want)
		}
	}
	for name, want := range map[string]bool{
		"anna": true, "berta": false, "carla": false, "dora": true,
	} {
		if got := allowed(name); got != want {
			t.Errorf("allowed(%s) = %t, want %t", name, got, want)
		}
	}
	again := clitest.Decode[undo.Output](t, clitest.Must(t, addr, "import", "--undo", number, "-o",
		"json"))
	want := undo.Output{
		Number: first.Number, Complete: true, Later: []importer.LaterRow{},
		Changes: importer.Changes{Permissions: []importer.Change{}},
	}
	if diff := cmp.Diff(want, again); diff != "" {
		t.Errorf("second undo mismatch (-want +got):\n%s", diff)
	}
	if second := clitest.Decode[ImportOutput](t, clitest.Must(t, addr,
		wrong...)); second.Written == 0 ||
		second.Number == first.Number || allowed("anna") {
		t.Errorf("reimport after the undo = %+v, want a new import number, rows written and "+
			"anna denied", second)
	}
}

// TestUndoWithAnotherList undoes an import using a list that differs from the original. The output
// must then identify rows by number only, without ids.
func TestUndoWithAnotherList(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	const permission = "newsletter/email"
	list := func(name string, ids ...string) string {
		return clitest.WriteFile(t, name, "Email\n"+strings.Join(ids, "@example.com\n")+
			"@example.com\n")
	}
	for name, other := range map[string][]string{
		"another person":          {"emma", "olga"},
		"the same person, moved":  {"paula", "emma", "fiona"},
		"another one before that": {"paula", "fiona"},
		"fewer rows":              {"emma"},
	} {
		t.Run(name, func(t *testing.T) {
			args := []string{"--permission", permission, "--all-rows", "withdrawn", "-o", "json"}
			imported := clitest.Decode[ImportOutput](t, clitest.Must(t, addr, append(args, "import",
				list("right.csv", "emma", "fiona"))...))
			clitest.Must(t, addr, "record", "object", "fiona@example.com", permission)
			got := clitest.Ask(t, addr, append(args, "import", list("wrong.csv", other...),
				"--undo", fmt.Sprint(imported.Number))...)
			if got.Code != cli.ExitFailed ||
				!strings.Contains(got.Stderr, "differ from the original import") {
				t.Errorf("import --undo with a different list = %+v, want a list mismatch error",
					got)
			}
			want := []importer.LaterRow{{Row: 2}}
			if diff := cmp.Diff(want, clitest.Decode[undo.Output](t, got.Stdout).Later); diff != "" {
				t.Errorf("rows with later events mismatch (-want +got):\n%s", diff)
			}
		})
	}
}

// TestUndoUnknownImport checks the errors for imports that can't be undone.
func TestUndoUnknownImport(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	for number, want := range map[string]struct {
		code int
		text string
	}{
		"12":                      {cli.ExitFailed, "predate an upgrade"},
		"AQAAAAAAAAAFAAAAAAAAAAc": {cli.ExitUsage, "expected the number"},
	} {
		for _, dryRun := range []string{"--dry-run", "--dry-run=false"} {
			got := clitest.Ask(t, addr, "import", "--undo", number, dryRun)
			if got.Code != want.code || !strings.Contains(got.Stderr, want.text) {
				t.Errorf("import --undo %s %s = %+v, want exit code %d and %q",
					number, dryRun, got, want.code, want.text)
			}
		}
	}
}

// TestUndoCountsEveryAnswer previews and undoes the objections of 300 ids, which take two commands.
// The ids are linked in pairs, and two pairs also to a customer outside the import.
func TestUndoCountsEveryAnswer(t *testing.T) {
	t.Parallel()
	addr := clitest.StartConsumerShop(t)

	const pairs, customers = 150, 2
	var events, list strings.Builder
	list.WriteString("Email\n")
	for i := range pairs {
		fmt.Fprintf(&list, "a%d@example.com\nb%[1]d@example.com\n", i)
		fmt.Fprintf(&events, `{"subject":"a%d@example.com","kind":"linked",`+
			`"linked":["b%[1]d@example.com"],"occurred_at":"2024-01-10T00:00:00Z"}`+"\n", i)
	}
	clitest.Must(t, addr, "import", clitest.WriteFile(t, "links.ndjson", events.String()),
		"--format", "ndjson")
	for i := range customers {
		id := fmt.Sprint("customer-", i)
		clitest.RecordCustomer(t, addr, id)
		clitest.Must(t, addr, "record", "link", id, fmt.Sprintf("a%d@example.com", i))
	}

	number := fmt.Sprint(clitest.Decode[ImportOutput](t, clitest.Must(t, addr, "import",
		clitest.WriteFile(t, "list.csv", list.String()), "--permission", "picks",
		"--all-rows", "objected", "-o", "json")).Number)

	// The undo finds the same answers only if its dry runs wrote nothing.
	const people = "\n  offers/email: 2 people become allowed; 2 of them after an earlier opt-out" +
		"\n  picks: 302 people become allowed; 302 of them after an earlier opt-out\n"
	for _, run := range []struct{ command, summary string }{
		{"import --dry-run", "304 answers would change: 304 to ALLOW, 0 to DENY"},
		{"import-table --dry-run", "304 answers would change: 304 to ALLOW, 0 to DENY"},
		{"import", "304 answers changed: 304 now ALLOW, 0 now DENY"},
	} {
		got := clitest.Ask(t, addr, append(strings.Fields(run.command), "--undo", number)...)
		if want := run.summary + people; !strings.Contains(got.Stdout, want) || got.Stderr != "" {
			t.Errorf("%s --undo = %+v, want %q", run.command, got, want)
		}
	}
}

// partialUndoer has time only for a sample, and an undo omits some checks.
type partialUndoer struct {
	consentv1.UnimplementedRecordServiceServer
}

func (partialUndoer) ListImports(
	context.Context, *consentv1.ListImportsRequest,
) (*consentv1.ListImportsResponse, error) {
	return &consentv1.ListImportsResponse{
		Estimate: &consentv1.Estimate{MayMiss: 29}, AllChecksCompared: true,
	}, nil
}

func (partialUndoer) UndoImport(
	context.Context, *consentv1.UndoImportRequest,
) (*consentv1.UndoImportResponse, error) {
	return &consentv1.UndoImportResponse{Subjects: 1, Revision: "AQAAAAAAAAAFAAAAAAAAAAc"}, nil
}

// TestUndoAdmitsGaps checks that an undo and its dry run claim no more than the server examined.
func TestUndoAdmitsGaps(t *testing.T) {
	t.Parallel()
	addr := clitest.StartFake(t, func(s *grpc.Server) {
		consentv1.RegisterRecordServiceServer(s, partialUndoer{})
	})
	for flags, want := range map[string]string{
		"--dry-run":         "may miss changes for up to 29 ids",
		"--dry-run -o json": `"incomplete": true`,
		"-o json":           `"incomplete": true`,
	} {
		got := clitest.Ask(t, addr, strings.Fields("import --undo 7 "+flags)...)
		if !strings.Contains(got.Stdout, want) {
			t.Errorf("import --undo %s = %+v, want %q", flags, got, want)
		}
		isUndo := !strings.Contains(flags, "--dry-run")
		if warns := strings.Contains(got.Stderr, "too old"); warns != isUndo {
			t.Errorf("import --undo %s warns = %t, want %t", flags, warns, isUndo)
		}
	}
}

// lossyServer applies every call, and then loses its first response with the given error.
type lossyServer struct {
	importServer
	loss   error
	isLost atomic.Bool
}

func (s *lossyServer) ImportEvents(stream consentv1.RecordService_ImportEventsServer) error {
	for range 2 { // the options and the first rows
		if _, err := stream.Recv(); err != nil {
			return err
		}
	}
	return s.loss
}

func (s *lossyServer) UndoImport(
	context.Context, *consentv1.UndoImportRequest,
) (*consentv1.UndoImportResponse, error) {
	if !s.isLost.Swap(true) {
		return nil, s.loss
	}
	return &consentv1.UndoImportResponse{
		Revision:          "AQAAAAAAAAAFAAAAAAAAAAc",
		AllChecksCompared: true,
	}, nil
}

// TestLostResponseIsAdmitted checks that neither an import nor an undo counts a lost response as
// "nothing happened".
func TestLostResponseIsAdmitted(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, args string
		loss       codes.Code
		code       int
		want       string
	}{
		{"import", "- --format ndjson", codes.Canceled, cli.ExitFailed,
			"more rows may have been written"},
		{"undo", "--undo 1", codes.Canceled, cli.ExitFailed, "may be partly or wholly undone"},
		{"retried undo", "--undo 1", codes.Unavailable, cli.ExitDone,
			"the number of changes is unknown"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			server := &lossyServer{loss: status.Error(tt.loss, "the connection broke")}
			addr := clitest.StartFake(t, func(s *grpc.Server) {
				consentv1.RegisterRecordServiceServer(s, server)
			})

			got := clitest.Call{
				Args:  strings.Fields("import --addr " + addr + " " + tt.args),
				Stdin: clitest.EventLines("s", 1),
			}.Run(t)
			if got.Code != tt.code || !strings.Contains(got.Stdout+got.Stderr, tt.want) {
				t.Errorf("import %s = %+v, want code %d and %q", tt.args, got, tt.code, tt.want)
			}
		})
	}
}

// TestUndoNamesOtherAttempt imports the start of a list, as an interrupted import does, and then
// the whole list. Undoing the second import must name the first, whose rows stay.
func TestUndoNamesOtherAttempt(t *testing.T) {
	t.Parallel()
	addr := clitest.StartShop(t)
	importList := func(rows string) string {
		return fmt.Sprint(clitest.Decode[ImportOutput](t, clitest.Must(t, addr, "import",
			clitest.WriteFile(t, "list.csv", "Email\n"+rows), "--permission", "newsletter/email",
			"--all-rows", "withdrawn", "-o", "json")).Number)
	}
	first := importList("anna@example.com\n")
	second := importList("anna@example.com\nberta@example.com\n")

	if got := clitest.Must(t, addr, "import", "--undo", second); !strings.Contains(got, first) {
		t.Errorf("import --undo of the second attempt = %q, want it to name %s", got, first)
	}
	if got := clitest.Must(t, addr, "import", "--undo", first); strings.Contains(got, "note:") {
		t.Errorf("import --undo of the last attempt = %q, want no note", got)
	}
}

// TestUndoNamesRepeatedImports checks the imports that recorded nothing new. They keep the rows of
// the undone import in effect.
func TestUndoNamesRepeatedImports(t *testing.T) {
	t.Parallel()
	addr := startWithPolicy(t, replayPolicy)
	list := clitest.WriteFile(t, "list.csv", "email,status\nanna@example.org,unsubscribed\n")

	var numbers []string
	for range 3 {
		text := clitest.Must(t, addr, "import", list, "--permission", "newsletter/email", "-o", "json")
		numbers = append(numbers, fmt.Sprint(clitest.Decode[ImportOutput](t, text).Number))
	}

	for i, number := range numbers {
		text := clitest.Must(t, addr, "import", "--undo", number)
		for j, other := range numbers {
			if got, want := strings.Contains(text, "--undo "+other), j > i; got != want {
				t.Errorf("undo of import %d names import %d = %t, want %t:\n%s", i, j, got, want, text)
			}
		}
	}
}
