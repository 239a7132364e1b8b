package listcmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/consentd/consentd/cmd/internal/backoffice/importer"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// chunkRows is the number of rows that an import sends at a time.
const chunkRows = 500

var flakyRevision = consent.Revision{Epoch: 1, Index: 1}.String()

// flakyServer drops connections between chunks and tracks the rows that it has written.
type flakyServer struct {
	importServer
	// broken returns the error to inject for a chunk. Chunks are numbered from 1 across all
	// connections.
	broken func(chunk int) error

	restored int // first chunk after a simulated restore, or 0

	mutex   sync.Mutex
	chunks  int
	written map[uint64]bool
}

func (f *flakyServer) ImportEvents(s consentv1.RecordService_ImportEventsServer) error {
	if first, err := s.Recv(); err != nil || first.GetImport() == nil {
		return errors.New("the first message says what the import is")
	}
	for {
		request, err := s.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		reply, err := f.answer(request.GetRows().GetRows())
		if err != nil {
			return err
		}
		if err := s.Send(reply); err != nil {
			return err
		}
	}
}

func (f *flakyServer) answer(rows []*consentv1.ImportRow) (*consentv1.ImportEventsResponse, error) {
	f.mutex.Lock()
	defer f.mutex.Unlock()
	f.chunks++
	if err := f.broken(f.chunks); err != nil {
		return nil, err
	}
	reply := &consentv1.ImportEventsResponse{Revision: flakyRevision}
	if f.restored != 0 && f.chunks >= f.restored {
		reply.Revision = consent.Revision{Epoch: 2, Index: 1}.String()
	}
	for _, row := range rows {
		effect := consentv1.Effect_EFFECT_APPLIED
		if f.written[row.GetRow()] {
			effect = consentv1.Effect_EFFECT_UNCHANGED
		}
		f.written[row.GetRow()] = true
		reply.Results = append(
			reply.Results,
			&consentv1.ImportRowResult{Row: row.GetRow(), Effects: []consentv1.Effect{effect}},
		)
		reply.AcknowledgedRow = row.GetRow()
	}
	return reply, nil
}

// TestImportResumes drops the connection repeatedly, including before the first acknowledgement.
// Every row must be written and counted exactly once.
func TestImportResumes(t *testing.T) {
	t.Parallel()
	const rows = 5*chunkRows + 17
	f := &flakyServer{written: map[uint64]bool{}, broken: func(chunk int) error {
		if chunk%3 == 1 {
			return clitest.StatusError(t, codes.Unavailable, "NOT_READY", "shutting down")
		}
		return nil
	}}
	addr := clitest.StartFake(t, func(s *grpc.Server) {
		consentv1.RegisterRecordServiceServer(s,
			f)
	})
	got := clitest.Call{
		Args:  []string{"import", "-", "--format", "ndjson", "--addr", addr, "-o", "json"},
		Stdin: clitest.EventLines("s", rows) + `{"subject": 7, "kind": "GRANTED"}`,
	}.Run(t)
	if got.Code != cli.ExitDone {
		t.Fatalf("import exit code = %d, want 0:\n%s", got.Code, got.Stderr)
	}
	out := clitest.Decode[ImportOutput](t, got.Stdout)
	rejects := out.Rejects
	out.Rejects = nil
	want := ImportOutput{
		Counts: importer.Counts{
			Rows: rows + 1, Written: rows, Rejected: 1, ByReason: map[string]int{rejects[0].Reason: 1},
			Revision: flakyRevision,
		},
		Contents: importer.Contents{Events: map[string]int{"GRANTED": rows}},
	}
	diff := cmp.Diff(want, out, cmpopts.IgnoreUnexported(ImportOutput{}))
	if diff != "" || len(f.written) != rows {
		t.Errorf("server received %d rows, want %d; output mismatch (-want +got):\n%s",
			len(f.written), rows, diff)
	}
	if len(rejects) != 1 || rejects[0].Line != rows+1 {
		t.Errorf("Rejects = %+v, want only line %d", rejects, rows+1)
	}
	if !strings.Contains(got.Stderr, "connection lost") ||
		!strings.Contains(got.Stderr, fmt.Sprintf(":%d: rejected: ", rows+1)) {
		t.Errorf("import stderr = %q, want \"connection lost\" and the rejected line", got.Stderr)
	}
}

// TestImportDuringRestore restores a backup during an import. Consents written before the restore
// may be lost, so the import must not report success.
func TestImportDuringRestore(t *testing.T) {
	t.Parallel()
	f := &flakyServer{
		written: map[uint64]bool{}, broken: func(int) error { return nil }, restored: 2,
	}
	addr := clitest.StartFake(t,
		func(s *grpc.Server) { consentv1.RegisterRecordServiceServer(s, f) })
	got := clitest.Call{
		Args:  []string{"import", "-", "--format", "ndjson", "--addr", addr},
		Stdin: clitest.EventLines("s", 2*chunkRows),
	}.Run(t)
	if got.Code != cli.ExitFailed || strings.Contains(got.Stdout, "recorded:") ||
		!strings.Contains(got.Stderr, "import the list again") {
		t.Errorf("import during a restore = %+v, want ExitFailed and \"import the list again\"",
			got)
	}
}

// TestImportGivesUp checks that the error after a permanent connection failure reports the number
// of processed rows.
func TestImportGivesUp(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	f := &flakyServer{written: map[uint64]bool{}, broken: func(chunk int) error {
		if chunk > 1 {
			return clitest.StatusError(t, codes.Unavailable, "NOT_READY", "shutting down")
		}
		return nil
	}}
	addr := clitest.StartFake(t,
		func(s *grpc.Server) { consentv1.RegisterRecordServiceServer(s, f) })

	got := clitest.Call{
		Args: []string{
			"import", "-", "--format=ndjson", "--addr", addr, "--timeout", clitest.ExpiringTimeout,
		},
		Stdin: clitest.EventLines("s", 2*chunkRows),
	}.Run(t)
	want := fmt.Sprintf("rows processed: %d,", chunkRows)
	if got.Code != cli.ExitFailed || got.Stdout != "" || !strings.Contains(got.Stderr, want) {
		t.Errorf("import = %+v, want ExitFailed, empty stdout and %q", got, want)
	}
}

func TestImportRefused(t *testing.T) {
	t.Parallel()
	f := &flakyServer{written: map[uint64]bool{}, broken: func(int) error {
		return clitest.StatusError(t, codes.NotFound, "UNKNOWN_TENANT", "unknown tenant")
	}}
	addr := clitest.StartFake(t,
		func(s *grpc.Server) { consentv1.RegisterRecordServiceServer(s, f) })
	got := clitest.Call{
		Args:  []string{"import", "-", "--format", "ndjson", "--addr", addr},
		Stdin: clitest.EventLines("s", 1),
	}.Run(t)
	if got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, "UNKNOWN_TENANT") ||
		f.chunks != 1 {
		t.Errorf("import exited with code %d after %d chunks, want UNKNOWN_TENANT after 1 "+
			"chunk:\n%s", got.Code, f.chunks, got.Stderr)
	}
}

// importServer is the base of the fake servers, which add ImportEvents.
type importServer struct {
	consentv1.UnimplementedRecordServiceServer
}

func (importServer) BeginImport(
	context.Context, *consentv1.BeginImportRequest,
) (*consentv1.BeginImportResponse, error) {
	return &consentv1.BeginImportResponse{Number: 1}, nil
}

// fullServer rejects every row, as a server with a nearly full disk does for consents.
type fullServer struct {
	importServer
	refusal error
}

func (f *fullServer) ImportEvents(s consentv1.RecordService_ImportEventsServer) error {
	if _, err := s.Recv(); err != nil {
		return err
	}
	for {
		request, err := s.Recv()
		if err != nil {
			return f.refusal
		}
		reply := &consentv1.ImportEventsResponse{}
		for _, row := range request.GetRows().GetRows() {
			reply.AcknowledgedRow = row.GetRow()
			reply.Results = append(reply.Results, &consentv1.ImportRowResult{
				Row: row.GetRow(), Status: status.Convert(f.refusal).Proto(),
			})
		}
		if err := s.Send(reply); err != nil {
			return err
		}
	}
}

// TestImportOnFullDisk checks that the import reports the cause and only the first few rejected
// rows.
func TestImportOnFullDisk(t *testing.T) {
	t.Parallel()
	f := &fullServer{refusal: clitest.StatusError(t, codes.ResourceExhausted, "STORAGE_FULL",
		"free space")}
	addr := clitest.StartFake(t,
		func(s *grpc.Server) { consentv1.RegisterRecordServiceServer(s, f) })
	got := clitest.Call{
		Args:  []string{"import", "-", "--format", "ndjson", "--addr", addr},
		Stdin: clitest.EventLines("s", 2*chunkRows),
	}.Run(t)
	if got.Code != cli.ExitFailed || strings.Count(got.Stderr, "rejected") != maxShownRows ||
		!strings.Contains(got.Stderr, "rows processed: 1000, written: 0") ||
		!strings.HasSuffix(got.Stderr, "consentd: free space (STORAGE_FULL)\n") {
		t.Errorf("import exit code = %d, want ExitFailed, STORAGE_FULL and %d rejected rows "+
			"listed:\n%s", got.Code, maxShownRows, got.Stderr)
	}
}

// TestImportOverRestarts checks that an import resumes automatically after the server is stopped or
// killed and then restarted.
func TestImportOverRestarts(t *testing.T) {
	t.Parallel()
	data, addr := filepath.Join(t.TempDir(), "data"),
		"unix://"+filepath.Join(clitest.ShortDir(t), "s.sock")
	p := clitest.Plain.ReplicaAt(t, addr, data)

	// Each part but the last ends with an invalid consent, whose report pauses the import.
	const rows = 4 * chunkRows
	const invalid = `{"subject": "x", "kind": "GRANTED"}` + "\n"
	list := clitest.EventLines("part-0", rows) + invalid + clitest.EventLines("part-1", rows) +
		invalid + clitest.EventLines("part-2", rows)

	var stdout bytes.Buffer
	stderr := &pausingWriter{at: "rejected:", pauses: make(chan struct{})}
	code := make(chan int, 1)
	go func() {
		defer close(stderr.pauses)
		code <- clitest.RunCommand(t.Context(),
			[]string{
				"import", "-", "--format", "ndjson", "--addr", addr, "--timeout",
				clitest.Timeout.String(), "-o", "json",
			},
			strings.NewReader(list), &stdout, stderr, func() []string { return nil })
	}()
	for _, stop := range []os.Signal{os.Kill, syscall.SIGTERM} {
		<-stderr.pauses
		p.Signal(t, stop)
		p.Wait(t)
		p = clitest.Plain.ReplicaAt(t, addr, data)
		<-stderr.pauses
	}

	got := clitest.Result{Code: <-code, Stdout: stdout.String(), Stderr: stderr.String()}
	if got.Code != cli.ExitDone {
		t.Fatalf("import exit code = %d, want 0:\n%.2000s", got.Code, got.Stderr)
	}
	out := clitest.Decode[ImportOutput](t, got.Stdout)
	if out.Rejected != 2 || out.Written+out.Unchanged != 3*rows ||
		!strings.Contains(got.Stderr, "connection lost") {
		t.Errorf("import = %+v, want all %d rows imported and \"connection lost\" on stderr:\n%s",
			out, 3*rows, got.Stderr)
	}
	repeat := clitest.Call{
		Args:  []string{"import", "-", "--format", "ndjson", "--addr", addr, "-o", "json"},
		Stdin: clitest.EventLines("part-0", rows),
	}.Run(t)
	if again := clitest.Decode[ImportOutput](t, repeat.Stdout); again.Unchanged != rows {
		t.Errorf("reimport of part 0 = %+v, want %d rows unchanged", again, rows)
	}
}

// pausingWriter blocks each write that contains a text, until two values are received from pauses.
type pausingWriter struct {
	lockedBuffer
	at     string
	pauses chan struct{}
}

func (w *pausingWriter) Write(p []byte) (int, error) {
	if bytes.Contains(p, []byte(w.at)) {
		w.pauses <- struct{}{}
		w.pauses <- struct{}{}
	}
	return w.lockedBuffer.Write(p)
}

// TestImportWarnsOfNewProof imports lists repeatedly, like a nightly job. It expects a duplicate
// warning only if an earlier import recorded the same consent with a different proof.
func TestImportWarnsOfNewProof(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	const dated = "Email,Newsletter since\nanna-ID@example.com,2026-03-01\n" +
		"berta-ID@example.com,2026-03-02\n"
	const undated = "Email,Newsletter\nanna-ID@example.com,yes\nberta-ID@example.com,yes\n"
	tests := []struct {
		name, list string
		nights     [][]string // flags for each run
		want       []bool     // whether each run warns
	}{
		{"another proof", dated, [][]string{
			{"--proof=a"}, {"--proof=b"}, {"--proof=b"}, {"--proof=c"},
		}, []bool{false, true, false, true}},
		{"another proof and date", undated, [][]string{
			{"--proof=a", "--at=2026-05-01"}, {"--proof=b", "--at=2026-05-02"},
		}, []bool{false, true}},
		{"the same proof", undated, [][]string{
			{"--proof=a", "--at=2026-05-01"}, {"--proof=a", "--at=2026-05-02"},
		}, []bool{false, false}},
		{"new consents", undated, [][]string{
			{"--proof=a", "--at=2026-05-01", "--new-consents"},
			{"--proof=b", "--at=2026-06-01", "--new-consents"},
		}, []bool{false, false}},
		{"two proofs in a list", "Name,Since,Form\nanna-ID,2026-03-01,a\nanna-ID,2026-03-01,b\n",
			[][]string{{"--map=subject=Name", "--map=granted_at=Since", "--map=proof=Form"}},
			[]bool{false}},
		{"a dry run", dated, [][]string{{"--proof=a"}, {"--proof=b", "--dry-run"}},
			[]bool{false, false}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			id := strings.ReplaceAll(tt.name, " ", "-")
			list := clitest.WriteFile(t, "list.csv", strings.ReplaceAll(tt.list, "ID", id))
			for night, flags := range tt.nights {
				got := clitest.Ask(t, addr, append([]string{"import", list,
					"--permission=newsletter/email", "--method=web_form", "--source=shop",
					"--notice-version=3"}, flags...)...)
				warned := strings.Contains(got.Stderr, "these consents were already imported")
				if got.Code != 0 || warned != tt.want[night] {
					t.Errorf("import %d: exit code = %d, warned = %t, want 0, %t:\n%s",
						night+1, got.Code, warned, tt.want[night], got.Stderr)
				}
			}
		})
	}
}
