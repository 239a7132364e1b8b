package importtablecmd_test

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/root"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

func TestMain(m *testing.M) { clitest.Main(m, root.Main, root.Run) }

const policy = `purposes:
  ads: {bases: [consent], expires_after: 13mo}
  analytics: {bases: [consent]}
  picks: {bases: [consent, legitimate_interest], assessment: LIA-1, notice_at_collection: true}
  news: {bases: [consent], direct_marketing: true, double_opt_in: true, channels: {email: }}
`

func startServer(t *testing.T, policy string) (addr string) {
	t.Helper()
	return clitest.StartServer(t, "--policy", clitest.WriteFile(t, "policy.yaml", policy))
}

// command returns the import-table arguments for a file, including the proof flags.
func command(path, flags string) []string {
	return append([]string{"import-table", path},
		strings.Fields("--id id --method app --source settings --proof exports/1 "+flags)...)
}

func monthsAgo(months int) string {
	return time.Now().UTC().Truncate(24*time.Hour).AddDate(0, -months, 0).Format(time.RFC3339)
}

func writeTable(t *testing.T, lines ...string) (path string) {
	t.Helper()
	return clitest.WriteFile(t, "unsubscribed.csv", strings.Join(lines, "\n")+"\n")
}

// wantReasons runs a check for each "id permission" key and compares the decision reason.
func wantReasons(t *testing.T, addr string, want map[string]string) {
	t.Helper()
	for check, reason := range want {
		got := clitest.Ask(t, addr, append([]string{"check"}, strings.Fields(check)...)...).Stdout
		if !slices.Contains(strings.Fields(got), reason) {
			t.Errorf("check %s = %s, want %s", check, got, reason)
		}
	}
}

// output is the JSON output of the command.
type output struct {
	Rows, Skipped int
	Permissions   []map[string]any
	OptOuts       map[string]int `json:"opt_outs"`
	Consents      map[string]int
	Number        uint64
}

func importJSON(t *testing.T, addr, path, flags string) output {
	t.Helper()
	return clitest.Decode[output](t, clitest.Must(t, addr, command(path, flags+" -o json")...))
}

// TestIgnoredConsentStopsNothing resends a consent that an opt-out has ended. As the first consent
// of the table, it is also a sample of the dry run.
func TestIgnoredConsentStopsNothing(t *testing.T) {
	t.Parallel()
	stale := "anna,true," + monthsAgo(1) + ",forms/1"
	others := []string{"ben,false," + monthsAgo(1) + ",", "cara,true," + monthsAgo(1) + ",forms/3"}

	for line, rows := range map[int][]string{
		2: append([]string{stale}, others...),
		4: append(slices.Clone(others), stale),
	} {
		addr := startServer(t, policy)
		run := func(rows []string, flags string) (clitest.Result, string) {
			path := writeTable(t, append([]string{"id,analytics,at,form"}, rows...)...)
			args := strings.Fields("--id id --answer analytics --chosen-at at " +
				"--proof-column form --method app --source crm " + flags)
			return clitest.Ask(t, addr, append([]string{"import-table", path}, args...)...), path
		}
		run([]string{
			"anna,true," + monthsAgo(3) + ",forms/1", "ben,true," + monthsAgo(3) + ",forms/2",
		}, "")
		clitest.Must(t, addr, "record", "withdraw", "anna", "analytics", "--at", monthsAgo(2))

		if got, _ := run(rows, "--dry-run"); got.Code != cli.ExitDone {
			t.Errorf("dry run with the stale consent in line %d = %+v, want exit code 0", line, got)
		}
		got, path := run(rows, "")
		isNamed := strings.Contains(got.Stderr, fmt.Sprintf("%s: line %d: ", path, line))
		isCounted := strings.Contains(got.Stdout, "1 written, 0 unchanged, 0 superseded, 1 ignored")
		if got.Code != cli.ExitDone || !isNamed || !isCounted {
			t.Errorf("import = %+v, want exit code 0, and line %d named and counted", got, line)
		}
		wantReasons(t, addr, map[string]string{
			"anna analytics": "WITHDRAWN", "ben analytics": "WITHDRAWN", "cara analytics": "ALLOW",
		})
	}
}

// TestMigration previews a table, imports it twice, and undoes the imports.
func TestMigration(t *testing.T) {
	t.Parallel()
	addr := startServer(t, policy)
	path := writeTable(t, "id,ads,stats,sms_opt_out,at",
		"anna,true,false,true,"+monthsAgo(1), "ben,true,,false,"+monthsAgo(20), "cara,,,,")
	const flags = "--answer ads,stats=analytics --updated-at at --value =none"

	preview := clitest.Must(t, addr, command(path, flags+" --dry-run")...)
	want := "PERMISSION CONSENTS OPT-OUTS UNANSWERED ads 2 0 1 analytics 0 1 2 rows: 3 (0 skipped)"
	if got := cli.OneLine(preview); !strings.HasPrefix(got, want) {
		t.Errorf("dry run printed %q, want %q", got, want)
	}
	unknown := map[string]string{"anna ads": "NO_CONSENT", "anna analytics": "NO_CONSENT"}
	wantReasons(t, addr, unknown)

	first, second := importJSON(t, addr, path, flags), importJSON(t, addr, path, flags)
	got := []map[string]int{first.OptOuts, first.Consents, second.OptOuts, second.Consents}
	if diff := cmp.Diff([]map[string]int{
		{"written": 1, "unchanged": 0, "superseded": 0}, {"written": 2, "unchanged": 0, "superseded": 0},
		{"written": 0, "unchanged": 1, "superseded": 0}, {"written": 0, "unchanged": 2, "superseded": 0},
	}, got); diff != "" {
		t.Errorf("import counts mismatch (-want +got):\n%s", diff)
	}
	wantReasons(t, addr, map[string]string{
		"anna ads": "ALLOW", "anna analytics": "WITHDRAWN", "ben ads": "EXPIRED",
		"ben analytics": "NO_CONSENT", "cara ads": "NO_CONSENT",
	})

	clitest.Must(t, addr, "import", "--undo", fmt.Sprint(second.Number))
	clitest.Must(t, addr, "record", "withdraw", "ben", "analytics")
	undone := clitest.Must(t, addr, command(path, fmt.Sprint(flags, " --undo ", first.Number))...)
	if want := "ben (" + path + ":3)"; !strings.Contains(undone, want) {
		t.Errorf("undo printed %q, want %q", undone, want)
	}
	wantReasons(t, addr, unknown)
	wantReasons(t, addr, map[string]string{"ben analytics": "WITHDRAWN"})
}

// TestRecordedEvents imports a table into a server that already has events for the same people.
func TestRecordedEvents(t *testing.T) {
	t.Parallel()
	addr := startServer(t, policy)
	clitest.Must(t, addr, "record", "withdraw", "returned", "ads", "--at", monthsAgo(6))
	clitest.Must(t, addr, "record", "withdraw", "left", "ads")
	clitest.Must(t, addr, "record", "grant", "joined", "ads", "--method", "app", "--source", "app",
		"--proof", "forms/1")
	path := writeTable(t, "id,ads,at",
		"returned,t,"+monthsAgo(3), "left,t,"+monthsAgo(3), "joined,f,"+monthsAgo(3))

	got := clitest.Ask(t, addr, command(path, "--answer ads --updated-at at")...)
	hasRemedy := strings.Contains(got.Stderr, "use --chosen-at")
	if !hasRemedy || !strings.Contains(got.Stdout, "2 superseded") {
		t.Errorf("import-table = %+v, want \"2 superseded\" and a --chosen-at hint", got)
	}
	want := map[string]string{"returned ads": "WITHDRAWN", "left ads": "WITHDRAWN", "joined ads": "ALLOW"}
	wantReasons(t, addr, want)

	// Importing again with the suggested --chosen-at flag fixes the result.
	clitest.Must(t, addr, command(path, "--answer ads --chosen-at at")...)
	want["returned ads"] = "ALLOW"
	wantReasons(t, addr, want)
}

// TestRemediesWork checks that the flags suggested for ineffective consents fix the import.
func TestRemediesWork(t *testing.T) {
	t.Parallel()
	addr := startServer(t, "notice: {current: 3, min_material: 2}\n"+policy)

	for _, timeFlag := range []string{"--updated-at", "--chosen-at"} {
		id := timeFlag[2:] + "@example.com"
		path := writeTable(t, "id,ok,at", id+",t,"+monthsAgo(1))
		flags := "--answer ok --permission news/email " + timeFlag + " at"

		for _, step := range []struct {
			more, message, reason string
		}{
			{"", "add --notice-version", "NO_CONSENT"},
			{"--notice-version 1 --dry-run", "requires notice version 2", "NO_CONSENT"},
			{"--notice-version 2", "add --confirmed", "DENY"},
			{"--notice-version 2 --confirmed", "", "ALLOW"},
		} {
			got := clitest.Ask(t, addr, command(path, flags+" "+step.more)...)
			if !strings.Contains(got.Stderr, step.message) {
				t.Errorf("import-table %s %s = %+v, want %q on stderr",
					flags, step.more, got, step.message)
			}
			wantReasons(t, addr, map[string]string{id + " news/email": step.reason})
		}
	}
}

// TestInvalidTableWritesNothing pipes a table whose last row is invalid.
func TestInvalidTableWritesNothing(t *testing.T) {
	t.Parallel()
	addr := startServer(t, policy)
	table := "id,purpose,ok,at\n" + strings.Repeat("anna,ads,f,"+monthsAgo(1)+"\n", 3000) +
		"ben,terms,t," + monthsAgo(1) + "\n"
	pipe := func(flags string) clitest.Result {
		return clitest.Call{
			Args:  command("-", "--purpose purpose --answer ok --chosen-at at "+flags),
			Stdin: table, Env: clitest.SettingsFor(t, addr),
		}.Run(t)
	}

	got := pipe("")
	want := `standard input: line 3002, column "purpose": unknown purpose "terms"`
	if got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, want) {
		t.Errorf("import-table = %+v, want exit code 1 and %q", got, want)
	}
	wantReasons(t, addr, map[string]string{"anna ads": "NO_CONSENT"})

	if got := pipe("--skip terms --dry-run"); !strings.Contains(got.Stdout, "3001 (1 skipped)") {
		t.Errorf("import-table --skip = %+v, want 1 skipped row", got)
	}
}

// TestServerRejectsBeforeWriting checks that nothing is written if a table fails server-side
// validation.
func TestServerRejectsBeforeWriting(t *testing.T) {
	t.Parallel()
	addr := startServer(t, policy)
	path := writeTable(t, "id,ads,at", "anna,f,"+monthsAgo(1), "ben,t,"+monthsAgo(1))

	got := clitest.Ask(t, addr,
		command(path, "--answer ads --chosen-at at --proof "+strings.Repeat("x", 600))...)
	if got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, path+": line 3: ") {
		t.Errorf("import-table = %+v, want exit code 1 and an error for line 3", got)
	}
	wantReasons(t, addr, map[string]string{"anna ads": "NO_CONSENT"})
}

func TestUsageErrors(t *testing.T) {
	t.Parallel()
	addr := startServer(t, policy)
	path := writeTable(t, "id,purpose,ads,at")

	for flags, want := range map[string]string{
		"":                                                 "missing --answer",
		"--answer ads --id=":                               `conflicting values "id" and ""`,
		"--answer ads":                                     "missing time column",
		"--answer ads= --chosen-at at":                     "invalid --answer",
		"--answer ads --at 2124-01-01":                     "in the future",
		"--granted-at at --revoked-at=":                    "missing --purpose",
		"--granted-at at --permission ads":                 "missing --revoked-at",
		"--granted-at at --answer ads":                     "can't be combined",
		"--permission ads --permission picks":              "conflicting values",
		"--expires-at a --expires-at b":                    "conflicting values",
		"--id id --revoked-at a --expires-at b":            "--expires-at requires",
		"--compare --undo 1":                               "compare",
		"--value =yes":                                     "can't be a consent",
		"--value =no --value =none":                        "conflicting mappings",
		"--value on=maybe":                                 "expected VALUE=yes",
		"--value on=yes --value ON=no":                     "conflicting mappings",
		"--map a=ads --skip a":                             "both mapped and skipped",
		"--method pre_ticked":                              "doesn't produce valid consents",
		"--answer ads --at 2024-01-01 --skip a":            "require --purpose",
		"--answer ads --chosen-at at --updated-at at":      "can't be combined",
		"--answer a,b --chosen-at at --purpose purpose":    "a single --answer",
		"--answer news --chosen-at at":                     "use --answer news=news/email",
		"--answer ads --chosen-at at --permission picsk":   "use --permission picks",
		"--revoked-at at --purpose purpose --map a=adds":   "use --map a=ads",
		"--revoked-at at --purpose purpose --permission a": "can't be combined",
	} {
		got := clitest.Ask(t, addr, command(path, flags)...)
		if got.Code != cli.ExitUsage || !strings.Contains(got.Stderr, want) {
			t.Errorf("import-table %s = %+v, want exit code 2 and %q", flags, got, want)
		}
	}
}

// faultyServer accepts every event, except for the withdrawals of one id.
type faultyServer struct {
	consentv1.UnimplementedRecordServiceServer
	consentv1.UnimplementedPolicyServiceServer

	rejectedID string
	written    chan consentv1.EventKind
}

func (*faultyServer) GetPolicy(
	context.Context, *consentv1.GetPolicyRequest,
) (*consentv1.GetPolicyResponse, error) {
	return &consentv1.GetPolicyResponse{Policy: &consentv1.Policy{Document: policy}}, nil
}

func (*faultyServer) BeginImport(
	context.Context, *consentv1.BeginImportRequest,
) (*consentv1.BeginImportResponse, error) {
	return &consentv1.BeginImportResponse{Number: 1}, nil
}

func (s *faultyServer) ImportEvents(stream consentv1.RecordService_ImportEventsServer) error {
	first, err := stream.Recv()
	for err == nil {
		var request *consentv1.ImportEventsRequest
		if request, err = stream.Recv(); err != nil {
			break
		}

		response := &consentv1.ImportEventsResponse{Revision: clitest.FakeRevision}
		for _, row := range request.GetRows().GetRows() {
			result := &consentv1.ImportRowResult{Row: row.GetRow()}
			switch event := row.GetEvents()[0]; {
			case first.GetImport().GetValidateOnly():
			case event.GetSubject() == s.rejectedID:
				result.Status = status.New(codes.InvalidArgument, "rejected").Proto()
			default:
				s.written <- event.GetKind()
				result.Effects = []consentv1.Effect{consentv1.Effect_EFFECT_SUPERSEDED}
			}
			response.Results = append(response.Results, result)
		}
		err = stream.Send(response)
	}

	if err == io.EOF { //nolint:errorlint // gRPC doesn't wrap it
		return nil
	}
	return err
}

// TestOptOutsComeFirst checks that an import writes all opt-outs before any consent.
func TestOptOutsComeFirst(t *testing.T) {
	t.Parallel()
	const granted, withdrawn = consentv1.EventKind_EVENT_KIND_GRANTED, consentv1.EventKind_EVENT_KIND_WITHDRAWN
	path := writeTable(t, "id,ads,at", "anna,t,"+monthsAgo(3), "ben,f,"+monthsAgo(2),
		"ben,t,"+monthsAgo(3), "anna,f,"+monthsAgo(1))

	for rejectedID, want := range map[string][]consentv1.EventKind{
		"nobody": {withdrawn, withdrawn, granted, granted},
		"ben":    {withdrawn},
	} {
		server := &faultyServer{rejectedID: rejectedID, written: make(chan consentv1.EventKind, 4)}
		addr := clitest.StartFake(t, func(s *grpc.Server) {
			consentv1.RegisterRecordServiceServer(s, server)
			consentv1.RegisterPolicyServiceServer(s, server)
		})

		result := clitest.Ask(t, addr, command(path, "--answer ads --chosen-at at")...)
		close(server.written)
		var got []consentv1.EventKind
		for kind := range server.written {
			got = append(got, kind)
		}

		if !slices.Equal(got, want) {
			t.Errorf("import with %s rejected wrote %v, want %v", rejectedID, got, want)
		}
		hasFailed := result.Code == cli.ExitFailed && strings.Contains(result.Stderr, "line 3: rejected")
		if hasFailed != (rejectedID == "ben") {
			t.Errorf("import with %s rejected: failed on line 3 = %t, want %t: %+v",
				rejectedID, hasFailed, !hasFailed, result)
		}

		const counts = "opt-outs: 0 written, 0 unchanged, 1 superseded"
		if hasFailed && !strings.Contains(result.Stderr, counts) {
			t.Errorf("incomplete import printed %q, want %q", result.Stderr, counts)
		}
	}
}

func TestTimeColumnsCombine(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	day := monthsAgo(3)[:len(time.DateOnly)]
	path := writeTable(t, "id,ads,picks,at,left,deleted,until",
		"active,t,,"+day+",,,4102444800",
		"endless,t,,"+day+",,,31.12.2999",
		"ended,t,,"+day+",,,"+monthsAgo(1),
		"brief,t,,"+day+" 09:00,,,"+day,
		"deleted,t,,"+day+",,"+monthsAgo(2)+",",
		"twice,f,t,"+day+","+monthsAgo(4)+","+monthsAgo(2)+",",
		"returned,t,,"+day+","+monthsAgo(4)+",,")

	for flag, returned := range map[string]string{
		"--chosen-at": "ALLOW", "--updated-at": "WITHDRAWN",
	} {
		addr := startServer(t, policy)
		flags := "--answer ads,picks --value =none --timezone UTC " + flag + " at"
		complete := flags + " --revoked-at left --revoked-at deleted --expires-at until"

		// Importing again with the extra time columns corrects an import that omitted them.
		clitest.Must(t, addr, command(path, flags)...)
		got := importJSON(t, addr, path, complete).OptOuts
		if got["written"]+got["superseded"] != 3 {
			t.Errorf("%s: rows with opt-outs = %v, want 3", complete, got)
		}
		wantReasons(t, addr, map[string]string{
			"active ads": "ALLOW", "active picks": "ALLOW", "endless ads": "ALLOW",
			"ended ads": "EXPIRED", "brief ads": "EXPIRED", "returned ads": returned,
			"deleted ads": "WITHDRAWN", "deleted picks": "WITHDRAWN", "twice picks": "WITHDRAWN",
		})
		clitest.Must(t, addr, command(path, complete+" --compare")...)
	}
}

func TestTableWarnings(t *testing.T) {
	t.Parallel()
	addr := startServer(t, policy+`  billing: {bases: [contract], necessary_for_contract: true}
  stats: {bases: [legitimate_interest], assessment: LIA-2, notice_at_collection: true}`)
	clitest.Must(t, addr, "record", "withdraw", "known", "ads")
	times := strings.NewReplacer("OLD", monthsAgo(20), "NEW", monthsAgo(1), " ", "\n")
	optOuts := func(ids int) (rows string) {
		for n := range 2 * ids {
			rows += fmt.Sprint("u", n/2, ",f,NEW, ")
		}
		return rows
	}

	for _, tt := range []struct{ rows, flags, want string }{
		{"a,t,OLD, b,t,OLD, b,t,NEW, c,f,OLD,", "ads", "1 consent to ads already expired"},
		{"a,t,OLD,NEW", "analytics --expires-at until", "expired under --expires-at"},
		{"a,t,NEW,OLD", "analytics --expires-at until", "ends before it was given"},
		{"a,1,NEW, b,,NEW,", "ads", "add --value '=no'"},
		{"a,1,NEW, b,,NEW,", "ads --value =no", ""},
		{"a,1,NEW, b,,NEW,", "ads --value =none", ""},
		{"a,1,NEW, b,,NEW, c,0,NEW,", "ads", ""},
		{"a,1,NEW, b,NULL,NEW,", "ads", ""},
		{"a,f,, a,t,NEW,", "ads --at " + monthsAgo(0), "cancel every consent up to --at"},
		{"a,t,NEW,", "stats", ""},
		{"a,t,NEW,", "billing", "won't allow its use"},
		{optOuts(19), "ads", ""},
		{optOuts(20), "ads", "no existing record for 20 of 20 opted-out ids"},
	} {
		path := writeTable(t, "id,ok,at,until", times.Replace(tt.rows))
		flags := "--dry-run --answer ok --chosen-at at --permission " + tt.flags
		got := clitest.Ask(t, addr, command(path, flags)...).Stderr
		if !strings.Contains(got, tt.want) || (got == "") != (tt.want == "") {
			t.Errorf("import-table(%q, %s) = %q, want %q", tt.rows, tt.flags, got, tt.want)
		}
	}
}

func TestSummaryNamesNextSteps(t *testing.T) {
	t.Parallel()
	addr := startServer(t, policy)
	path := writeTable(t, "id,ads,$(at)", "anna,,"+monthsAgo(1))
	const flags = "--answer ads --value =no --chosen-at $(at)"

	// Fill the first page of the server's import list with undone imports.
	rehearsal := importJSON(t, addr, path, flags).Number
	for range 5 {
		number := importJSON(t, addr, path, flags).Number
		clitest.Must(t, addr, "import-table", "--undo", fmt.Sprint(number))
	}

	got := clitest.Must(t, addr, command(path, flags)...)
	if strings.Count(got, "\n  --undo") != 1 || !strings.Contains(got, fmt.Sprint(rehearsal)) {
		t.Errorf("import-table = %s, want only the earlier import %d", got, rehearsal)
	}
	if want := "--value '=no' --chosen-at '$(at)' --compare\n"; !strings.HasSuffix(got, want) {
		t.Errorf("import-table = %s, want the suffix %q", got, want)
	}
	wantReasons(t, addr, map[string]string{"anna ads": "WITHDRAWN"})
}

func TestTableWithoutOptOutsIsOneImport(t *testing.T) {
	t.Parallel()
	addr := startServer(t, policy)
	path := writeTable(t, "id,ads,at", "anna,t,"+monthsAgo(1))
	const flags = "--answer ads --chosen-at at"

	number := importJSON(t, addr, path, flags).Number
	clitest.Must(t, addr, "import-table", "--undo", fmt.Sprint(number))
	if got := clitest.Must(t, addr, command(path, flags)...); strings.Contains(got, "\n  --undo") {
		t.Errorf("import-table after an undo = %s, want no --undo hint", got)
	}
}

func TestEmptyFilesAreNamed(t *testing.T) {
	t.Parallel()
	addr := startServer(t, policy)
	path := optOutTable(t, "anna")
	us, uk := clitest.WriteFile(t, "us.csv", ""), clitest.WriteFile(t, "uk.csv", "\ufeff\n")
	header := clitest.WriteFile(t, "header.csv", "id,picks,at\n")

	want := "skipped 2 empty files: " + us + ", " + uk + "."
	for _, mode := range []string{"--dry-run", "-o json", "--compare"} {
		got := clitest.Ask(t, addr, append(command(path, picksFlags+mode), us, header, uk)...)
		if got.Code != cli.ExitDone || strings.Count(got.Stderr, want) != 1 {
			t.Errorf("import-table %s = %+v, want success and one %q", mode, got, want)
		}
	}
}

// TestAmbiguousTables checks that an ambiguous table writes nothing, and that the advised flags
// record its opt-out.
func TestAmbiguousTables(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct{ column, rows, advice, flags string }{
		"negative name": {
			"picks_opt_out", "other,false,AT jörg,true,AT",
			"--value true=no --value false=none", "--value true=no --value false=none",
		},
		"negative name in PostgreSQL": {
			"picks_opt_out", "other,f,AT jörg,t,AT",
			"--value true=no --value false=none", "--value true=no --value false=none",
		},
		"only empty cells":       {"ok", "jörg,,AT", "--value '=no'", "--value =no"},
		"false as an empty cell": {"ok", "other,1,AT jörg,,AT", "--value '=no'", "--value =no"},
		"code page": {
			"ok", "other,1,AT j\xf6rg,0,AT", "--encoding windows-1252", "--encoding windows-1252",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			addr := startServer(t, policy)
			rows := strings.NewReplacer("AT", monthsAgo(1), " ", "\n").Replace(tt.rows)
			path := writeTable(t, "id,"+tt.column+",at", rows)
			flags := "--answer " + tt.column + "=picks --chosen-at at "

			got := clitest.Ask(t, addr, command(path, flags)...)
			if got.Code == cli.ExitDone || !strings.Contains(got.Stderr, tt.advice) {
				t.Errorf("import-table = %+v, want a failure with %q", got, tt.advice)
			}
			wantReasons(t, addr, map[string]string{
				"other picks": "LEGITIMATE_INTEREST", "jörg picks": "LEGITIMATE_INTEREST",
			})

			clitest.Must(t, addr, command(path, flags+tt.flags)...)
			wantReasons(t, addr, map[string]string{"jörg picks": "WITHDRAWN"})
		})
	}
}
