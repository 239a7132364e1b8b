package servecmd

import (
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"
	"time"
	"uuid"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// eventCounts holds the counts of written events by kind, and of destructive changes by cause.
type eventCounts map[string]int

var eventSample = regexp.MustCompile(
	`(?m)^consentd_(?:events_written|destructive_changes)_total\{\w+="(\w+)"\} (\d+)$`)

// sumEventCounts sums the counts of the given servers.
func sumEventCounts(t *testing.T, servers ...*clitest.ServerProcess) eventCounts {
	t.Helper()
	sum := eventCounts{}
	for _, server := range servers {
		_, metrics := server.Get(t, "/metrics")
		for _, sample := range eventSample.FindAllStringSubmatch(metrics, -1) {
			n, _ := strconv.Atoi(sample[2])
			sum[sample[1]] += n
		}
	}
	return sum
}

// watchEventCounts returns a function that checks by how much the servers' counts have increased
// since its last call, or since the servers started.
func watchEventCounts(
	t *testing.T, servers ...*clitest.ServerProcess,
) func(after string, want eventCounts) {
	t.Helper()
	before := eventCounts{}
	return func(after string, want eventCounts) {
		t.Helper()
		now := sumEventCounts(t, servers...)
		got := maps.Clone(now)
		for label := range got {
			got[label] -= before[label]
		}
		maps.DeleteFunc(got, func(_ string, n int) bool { return n == 0 })
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("increase after %s (-want +got):\n%s", after, diff)
		}
		before = now
	}
}

// erasures returns a request that erases n ids with the given prefix.
func erasures(prefix string, n int) *consentv1.WriteEventsRequest {
	request := &consentv1.WriteEventsRequest{RequestId: uuid.NewV7().String()}
	for i := range n {
		request.Events = append(request.Events, &consentv1.Event{
			Subject: fmt.Sprint(prefix, i), Kind: consentv1.EventKind_EVENT_KIND_ERASED,
		})
	}
	return request
}

func mustWrite(t *testing.T, addr string, request *consentv1.WriteEventsRequest) {
	t.Helper()
	records := consentv1.NewRecordServiceClient(clitest.Dial(t, addr))
	if _, err := records.WriteEvents(t.Context(), request); err != nil {
		t.Fatal(err)
	}
}

func TestWrittenEventsAreCounted(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	replica := clitest.Plain.Replica(t, filepath.Join(t.TempDir(), "data"))
	addr := replica.Addr
	records := consentv1.NewRecordServiceClient(clitest.Dial(t, addr))
	check := watchEventCounts(t, replica)

	const causes = 5
	kinds := len(consentv1.EventKind_name) - 1 // all but UNSPECIFIED
	if got := sumEventCounts(t, replica); len(got) != kinds+causes {
		t.Errorf("series at startup = %v, want %d kinds and %d causes", got, kinds, causes)
	}
	check("startup", eventCounts{})

	request := erasures("user-", 1000)
	request.ValidateOnly = true
	mustWrite(t, addr, request)
	check("a dry run", eventCounts{})

	request.ValidateOnly = false
	mustWrite(t, addr, request)
	check("a write", eventCounts{"erased": 1000, "erasure": 1000})
	mustWrite(t, addr, request)
	check("a retry", eventCounts{})

	request.Events = request.GetEvents()[1:]
	if _, err := records.WriteEvents(t.Context(), request); err == nil {
		t.Error("WriteEvents() with a reused request id succeeded, want an error")
	}
	check("a rejected write", eventCounts{})

	signal, err := records.RecordSignal(t.Context(), &consentv1.RecordSignalRequest{
		Subject: "anna", Signals: &consentv1.Signals{Gpc: true},
	})
	if err != nil {
		t.Fatal(err)
	}
	const objectionsPerPermission = 2 // ObjectionProfiling and ObjectionUnclear
	check("a signal", eventCounts{"objected": objectionsPerPermission * len(signal.GetRecorded())})

	_, err = records.RecordUses(t.Context(), &consentv1.RecordUsesRequest{
		Subjects:   &consentv1.SubjectList{Ids: []string{"anna", "bert"}},
		Permission: "newsletter/email",
	})
	if err != nil {
		t.Fatal(err)
	}
	check("uses", eventCounts{"used": 2})

	// A link is written for each of its ids.
	clitest.Must(t, addr, "record", "link", "cleo", "cleo@example.com")
	clitest.Must(t, addr, "record", "suppress", "cleo@example.com")
	clitest.Must(t, addr, "record", "unsuppress", "cleo@example.com", "--proof", "tickets/1")
	check("a revocation", eventCounts{
		"linked": 2, "suppressed": 1, "unsuppressed": 1, "revocation": 1,
	})

	clitest.Must(t, addr, "record", "withdraw", "dora", "newsletter/email")
	withdrawal, _ := clitest.FindEvent(t, addr, "dora", "WITHDRAWN")
	clitest.Must(t, addr, "record", "retract", "dora", withdrawal, "--reason", "a mistake")
	check("a retraction", eventCounts{"withdrawn": 1, "retracted": 1, "revocation": 1})

	// The caller leaves while the committed write waits for the staleness bound.
	request = erasures("gone-", 3)
	request.WaitFor = consentv1.WaitFor_WAIT_FOR_EVERYWHERE
	ctx, leave := context.WithCancel(t.Context())
	defer leave()
	failed := make(chan error, 1)
	go func() {
		_, err := records.WriteEvents(ctx, request)
		failed <- err
	}()
	testwait.For(t, "the erasures to be counted", func() bool {
		return sumEventCounts(t, replica)["erasure"] > 1000
	})
	leave()
	if err := <-failed; err == nil {
		t.Error("WriteEvents() succeeded before the staleness bound, want an error")
	}
	check("an abandoned write", eventCounts{"erased": 3, "erasure": 3})
}

// importAndFail imports one row for each event, and then breaks the stream with an invalid message.
// It returns the import's number.
func importAndFail(t *testing.T, addr string, dryRun bool, events ...*consentv1.Event) uint64 {
	t.Helper()
	stream, err := consentv1.NewRecordServiceClient(clitest.Dial(t, addr)).ImportEvents(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	rows := new(consentv1.ImportRows)
	for i := range events {
		rows.Rows = append(rows.Rows,
			&consentv1.ImportRow{Row: uint64(i + 1), Events: events[i : i+1]})
	}
	options := &consentv1.Import{ValidateOnly: dryRun}
	for _, request := range []*consentv1.ImportEventsRequest{
		{Message: &consentv1.ImportEventsRequest_Import{Import: options}},
		{Message: &consentv1.ImportEventsRequest_Rows{Rows: rows}},
		{},
	} {
		if err := stream.Send(request); err != nil {
			t.Fatal(err)
		}
	}

	response, err := stream.Recv()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := stream.Recv(); err == nil {
		t.Fatal("Recv() after an invalid message succeeded, want an error")
	}
	return response.GetNumber()
}

func TestBulkOperationsAreCounted(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	data := filepath.Join(t.TempDir(), "data")
	key := clitest.SeparateKey(t)
	replica := clitest.Plain.Replica(t, data, key)
	addr := replica.Addr
	check := watchEventCounts(t, replica)

	yesterday := timestamppb.New(time.Now().Add(-24 * time.Hour))
	list := []*consentv1.Event{
		{Subject: "anna", Kind: consentv1.EventKind_EVENT_KIND_ERASED},
		{Subject: "bert", Kind: consentv1.EventKind_EVENT_KIND_ERASED, OccurredAt: yesterday},
		{Subject: "cleo", Kind: consentv1.EventKind_EVENT_KIND_UNSUPPRESSED, OccurredAt: yesterday},
	}
	importAndFail(t, addr, true, list...)
	check("a dry run", eventCounts{})
	number := importAndFail(t, addr, false, list...)
	check("an import", eventCounts{"erased": 2, "erasure": 2, "unsuppressed": 1, "revocation": 1})
	importAndFail(t, addr, false, list...)
	check("the same import", eventCounts{"erased": 2, "unsuppressed": 1})

	records := consentv1.NewRecordServiceClient(clitest.Dial(t, addr))
	_, err := records.ListImports(t.Context(), &consentv1.ListImportsRequest{Number: number})
	if err != nil {
		t.Fatal(err)
	}
	if got := clitest.Ask(t, addr, "import", "--undo", "1"); got.Code == 0 {
		t.Errorf("import --undo of an unknown import = %+v, want an error", got)
	}
	check("a preview and a rejected undo", eventCounts{})
	clitest.Must(t, addr, "import", "--undo", fmt.Sprint(number))
	check("an undo", eventCounts{"import_undo": 2})

	clitest.Must(t, addr, "policy", "apply", clitest.ShopPolicy, "--tenant", "old")
	clitest.Must(t, addr, "record", "suppress", "anna", "--tenant", "old")
	backup := filepath.Join(t.TempDir(), "backup")
	clitest.Must(t, addr, "cluster", "backup", backup)
	clitest.Ask(t, addr, "tenant", "remove", "old")
	clitest.Ask(t, addr, "tenant", "remove", "old", "--purge")
	check("unconfirmed removals", eventCounts{"suppressed": 1})
	clitest.Must(t, addr, "tenant", "remove", "old", "--yes")
	check("a removal", eventCounts{"tenant_removal": 1, "erased": 1, "erasure": 1})
	clitest.Must(t, addr, "tenant", "remove", "old", "--purge", "--yes")
	check("a purge", eventCounts{"tenant_removal": 1})

	mustWrite(t, addr, erasures("user-", 5))
	check("a write", eventCounts{"erased": 5, "erasure": 5})
	clitest.Must(t, addr, "cluster", "restore", backup, "--replace")
	check("a restore that keeps erasures", eventCounts{})
	clitest.Must(t, addr, "cluster", "merge", backup, "--work-dir", t.TempDir(), "--yes")
	check("a merge", eventCounts{})
	clitest.Ask(t, addr, "cluster", "restore", clitest.ShopPolicy, "--replace", "--drop-denials")
	check("a rejected restore", eventCounts{})
	clitest.Must(t, addr, "cluster", "restore", backup, "--replace", "--drop-denials")
	check("a restore that drops opt-outs", eventCounts{"drop_denials": 1})

	// Setting forget_after starts a retention scan, so the record has to exist by then.
	const ads = "purposes:\n  ads:\n    bases: [consent]\n    expires_after: 7d\n"
	keeping := clitest.WriteFile(t, "keeping.yaml", ads)
	forgetting := clitest.WriteFile(t, "forgetting.yaml", ads+"    forget_after: 30d\n")
	clitest.Must(t, addr, "policy", "apply", keeping, "--tenant", "cookies")
	clitest.Must(t, addr, "record", "withdraw", "anna", "ads", "--at", "2020-01-01",
		"--tenant", "cookies")
	clitest.Must(t, addr, "policy", "apply", forgetting, "--tenant", "cookies")
	replica.WaitMetric(t, "consentd_subjects_deleted_total 1")
	check("retention", eventCounts{"withdrawn": 1})

	mustWrite(t, addr, erasures("later-", 5))
	replica.Kill(t)
	watchEventCounts(t, clitest.Plain.Replica(t, data, key))("a log replay", eventCounts{})
}

func TestClusterCountsEachEventOnce(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	cluster := clitest.Plain.Cluster(t, 3)
	status := cluster.WaitStatus(t, cluster.Members[0], "a healthy cluster", clitest.Healthy(3, 3))
	follower := cluster.Except(status.Leader)[0]
	sidecar := clitest.Plain.Sidecar(t, follower.Addr)

	servers := []*clitest.ServerProcess{sidecar}
	for _, member := range cluster.Members {
		servers = append(servers, member.ServerProcess)
	}
	check := watchEventCounts(t, servers...)

	for i, first := range servers {
		request := erasures(fmt.Sprint("user-", i, "-"), 10)
		mustWrite(t, first.Addr, request)
		for _, server := range servers {
			mustWrite(t, server.Addr, request)
		}
		check("a write and its retries", eventCounts{"erased": 10, "erasure": 10})
	}

	clitest.Must(t, follower.Addr, "tenant", "remove", "default", "--purge", "--yes")
	check("a forwarded purge", eventCounts{"tenant_removal": 1})
}
