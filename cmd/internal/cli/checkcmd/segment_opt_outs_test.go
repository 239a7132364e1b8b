package checkcmd

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

const (
	timesHeader = "subject,opted_out_at\n"
	// march and april are the ends of output lines.
	march = ",2025-03-03T08:30:00.250Z\n"
	april = ",2025-04-04T09:00:00.000Z\n"
)

// startWithOptOutTimes returns a server at which "late" objected in April, and other ids in March.
func startWithOptOutTimes(t *testing.T) (addr string) {
	t.Helper()
	addr = startWithObjectors(t)
	clitest.Must(t, addr, "record", "object", "late", "reco", "--at", "2025-04-04T09:00:00Z")
	for _, id := range []string{"u1", "16", "anna@x.org", "+16505550104", "-7a", "=1+1", "NA"} {
		clitest.Must(t, addr, "record", "object", "--at", "2025-03-03T09:30:00.25+01:00", "--",
			id, "reco")
	}
	return addr
}

func TestOptOutTimes(t *testing.T) {
	t.Parallel()
	addr := startWithOptOutTimes(t)

	const aliases = "--column id --also-column a --also-column b"
	for name, tt := range map[string]struct{ flags, in, want, warning string }{
		"list":     {in: "u1\nu2\nlate\nu1\n", want: "u1" + march + "late" + april + "u1" + march},
		"nobody":   {in: "u2\nu3\n"},
		"no rows":  {flags: "--column id", in: "id,n\n"},
		"gzip TSV": {flags: "--column id", in: gzipped("n\tid\n1\tu1\n"), want: "u1" + march},
		"JSON":     {flags: "--column u.id", in: `{"u":{"id":16}}`, want: "16" + march},
		"spellings": {
			flags: "--column id",
			in:    "id\nAnna@X.org\n16.0\n+16505550104\n-7a\n",
			want: "Anna@X.org" + march + "16.0" + march + "16" + march + "+16505550104" + march +
				"-7a" + march,
		},
		"padding": {
			in:   " 17\n 16\nu1 \n",
			want: `" 16"` + march + "16" + march + "u1 " + march + "u1" + march,
		},
		"padding with aliases": {
			flags: aliases,
			in:    "id,a,b\n 16,c1 ,\n",
			want:  `" 16"` + march + "16" + march + "c1 " + march + "c1" + march,
		},
		"guessed parts": {
			flags: aliases,
			in:    "id,a,b\nu1,MacBook Pro (2),\"{\"\"(dev-3,17)\"\"}\"\n2,,\n17,,\n",
			want:  "u1" + march + "MacBook Pro (2)" + march + `"(dev-3,17)"` + march,
		},
		"guessed part with its own opt-out": {
			flags: aliases,
			in:    "id,a,b\nlate,Pixel (16),\n",
			want:  "16" + march + "late" + april + "Pixel (16)" + april,
		},
		"digits of a number": {
			flags: aliases,
			in:    "id,a,b\nu1,\"12,345\",\n",
			want:  "u1" + march + `"12,345"` + march + "12345" + march,
		},
		"formulas": {
			flags:   "--column id",
			in:      "id\n=1+1\n'-7a\n",
			want:    "'=1+1" + march + "''-7a" + march,
			warning: "apostrophe before 2 ids",
		},
		"unusable ids": {
			flags:   "--column id",
			in:      "id\nNA\nundefined\nu1\n",
			want:    "u1" + march,
			warning: "3 rows, 2 unusable: 1 id with an opt-out",
		},
		"one step": {
			flags: aliases,
			in:    "id,a,b\nu2,laptop,\nu1,laptop,\nu2,phone,\nu1,laptop,\n",
			want:  "laptop" + march + "u1" + march,
		},
		"latest time": {
			flags: aliases,
			in:    "id,a,b\nu1,c1,\nu2,c2,late\nu1,late,\nu1,,\n",
			want:  "u1" + april + "c1" + march + "u2" + april + "c2" + april + "late" + april,
		},
		"one id in two spellings": {
			flags: aliases,
			in:    "id,a,b\nbo@x.org,c1,\nBo@x.org,u1,\n",
			want:  "bo@x.org" + march + "Bo@x.org" + march + "u1" + march,
		},
		"national number": {
			flags: aliases + " --country US",
			in:    "id,a,b\nu2,650-555-0104,\n",
			want:  "u2" + march + "650-555-0104" + march + "+16505550104" + march,
		},
		"arrays": {
			flags: aliases,
			in:    "id,a,b\n" + `u1,"[c1, c2]","{c3,c4}"` + "\n" + `u2,"[""late""]",` + "\n",
			want: "u1" + march + "c1" + march + "c2" + march + "c3" + march + "c4" + march +
				"u2" + april + "late" + april,
		},
		"id in braces": {
			flags: aliases,
			in:    "id,a,b\nu1,{c1},\n",
			want:  "u1" + march + "{c1}" + march + "c1" + march,
		},
		"placeholders": {
			flags: aliases,
			in:    "id,a,b\nu1,NULL,NA\nu2,NULL,NA\nu1,undefined,0\nu3,undefined,0\nNA,c1,\n",
			want:  "u1" + march,
		},
		"valid ids of unusable rows": {
			flags:   aliases,
			in:      "id,a,b\nu1,9.06123E+17,c1\n,late,c2\nNULL,16,\nu2,,\n",
			want:    "u1" + march + "c1" + march + "late" + april + "c2" + april + "16" + march,
			warning: "4 rows, 3 unusable: 5 ids with an opt-out",
		},
		"row in two chunks": {
			flags: aliases,
			in:    "id,a,b\n" + numberedRows("n%d,,\n", 4999) + "u2,c1,late\nu3,,\n",
			want:  "u2" + april + "c1" + april + "late" + april,
		},
	} {
		got := clitest.Call{
			Args:  strings.Fields("segment reco --opt-out-times --in - " + tt.flags),
			Stdin: tt.in,
			Env:   clitest.SettingsFor(t, addr),
		}.Run(t)
		if got.Code != cli.ExitDone || got.Stdout != timesHeader+tt.want ||
			!strings.Contains(got.Stderr, tt.warning) {
			t.Errorf("%s: segment = %+v, want %q and %q", name, got, tt.want, tt.warning)
		}
	}
}

func TestOptOutTimesSummary(t *testing.T) {
	t.Parallel()
	addr := startWithOptOutTimes(t)
	in := clitest.WriteFile(t, "in.csv", "id,a\nu1,c1\nu2,\nundefined,\n")
	out := filepath.Join(t.TempDir(), "out.txt")

	got := clitest.Decode[optOutsOutput](t, clitest.Must(t, addr, "segment", "reco", "-o", "json",
		"--opt-out-times", "--in", in, "--column", "id", "--also-column", "a", "--out", out))
	want := optOutsOutput{
		Permission:    "reco",
		Subjects:      3,
		OptedOut:      2,
		Unusable:      1,
		PolicyVersion: 2,
		Revision:      got.Revision,
	}
	if diff := cmp.Diff(want, got); diff != "" || got.Revision == "" {
		t.Errorf("summary has no revision, or a mismatch (-want +got):\n%s", diff)
	}

	const wantText = timesHeader + "u1" + march + "c1" + march
	if text, err := os.ReadFile(out); string(text) != wantText {
		t.Errorf("ReadFile(out.txt) = %q, %v, want %q", text, err, wantText)
	}
}

func TestFailedOptOutTimesKeepTheOutput(t *testing.T) {
	t.Parallel()
	env := clitest.SettingsFor(t, startWithOptOutTimes(t))
	list := " --in " + clitest.WriteFile(t, "in.txt", "u1\n")
	empty := " --in " + clitest.WriteFile(t, "empty.txt", "")
	rounded := " --in " + clitest.WriteFile(t, "in.csv", "id\n1.00213E+17\n")

	for _, tt := range []struct {
		args, want string
		code       int
	}{
		{"reco --keep-columns" + list, "--keep-columns applies", cli.ExitUsage},
		{"reco --only allow" + list, "--only applies", cli.ExitUsage},
		{"reco --business" + list, "--business applies", cli.ExitUsage},
		{"reco --similar-goods" + list, "--similar-goods applies", cli.ExitUsage},
		{"rceo" + list, "UNKNOWN_PERMISSION", cli.ExitFailed},
		{"reco" + empty, "check that the export succeeded", cli.ExitFailed},
		{"reco --column id" + rounded, "no row is usable", cli.ExitFailed},
		{"reco --column id --in -", "disk failed", cli.ExitFailed},
		{"reco --column id --also-column a --in -", "disk failed", cli.ExitFailed},
	} {
		stdin := io.MultiReader(strings.NewReader("id,a\n"+numberedRows("u1,cookie-%d\n", 10_000)),
			iotest.ErrReader(errors.New("disk failed")))
		out := clitest.WriteFile(t, "out.txt", "earlier")
		args := append(strings.Fields("segment --opt-out-times "+tt.args), "--out", out)
		var stderr strings.Builder
		code := clitest.RunCommand(t.Context(), args, stdin, io.Discard, &stderr,
			func() []string { return env })

		text, _ := os.ReadFile(out)
		isKept := string(text) == "earlier"
		if code != tt.code || !strings.Contains(stderr.String(), tt.want) || !isKept {
			t.Errorf("segment %s = %d, %q and the output %.40q, want %d, %q and the earlier output",
				tt.args, code, stderr.String(), text, tt.code, tt.want)
		}
	}
}

// everybodyOptedOut returns an opt-out time for every id.
type everybodyOptedOut struct {
	consentv1.UnimplementedPermissionServiceServer
}

func (everybodyOptedOut) CheckSegment(stream consentv1.PermissionService_CheckSegmentServer) error {
	for {
		request, err := stream.Recv()
		if err != nil {
			return err
		}
		if request.GetSegment() != nil {
			continue
		}

		response := &consentv1.CheckSegmentResponse{StalenessBoundMs: 60_000}
		for range request.GetSubjects().GetLengths() {
			response.Answers = binary.BigEndian.AppendUint64(response.Answers, 1)
		}
		if err := stream.Send(response); err != nil {
			return err
		}
	}
}

// TestOptOutTimesTakeConstantMemory compares the live heap after a tenth of the output with the
// live heap near its end. It isn't parallel, because other tests would add to the heap.
func TestOptOutTimesTakeConstantMemory(t *testing.T) {
	testlong.Skip(t)
	env := clitest.SettingsFor(t, clitest.StartFake(t, func(s *grpc.Server) {
		consentv1.RegisterPermissionServiceServer(s, everybodyOptedOut{})
	}))

	const tenth = 50_000
	in := clitest.WriteFile(t, "ids.txt", numberedRows("customer-%d\n", 10*tenth))
	out := &heapMeter{every: tenth}

	var stderr strings.Builder
	args := append(strings.Fields("segment reco --opt-out-times --column 1 --no-header --in"), in)
	code := clitest.RunCommand(t.Context(), args, strings.NewReader(""), out, &stderr,
		func() []string { return env })
	if code != cli.ExitDone || !strings.Contains(stderr.String(), "500000 ids with an opt-out") {
		t.Fatalf("segment = %d, %q, want a time for every id", code, stderr.String())
	}

	// The pending rows vary by about 2 MB, and a retained id takes over 32 bytes.
	const limit = 16 * 8 * tenth
	if growth := out.heaps[8] - out.heaps[0]; growth > limit {
		t.Errorf("live heap grew by %d bytes, want at most %d: %v", growth, limit, out.heaps)
	}
}

// heapMeter discards its input, and measures the live heap at regular numbers of lines.
type heapMeter struct {
	every, lines int
	heaps        []int64
}

func (m *heapMeter) Write(p []byte) (int, error) {
	m.lines += bytes.Count(p, []byte("\n"))
	if m.lines/m.every > len(m.heaps) {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		m.heaps = append(m.heaps, int64(stats.HeapAlloc))
	}
	return len(p), nil
}
