package recordcmd

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
	"uuid"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// byPhone needs a consent, but no double opt-in.
const byPhone = "newsletter/phone"

// idsPerBatch is the size of a batch of ids that have one event each.
const idsPerBatch = maxBatchReads / 2

// listedEvent holds the fields of an events file that tests filter by.
type listedEvent struct {
	Subject, Stamp string
	Event          struct {
		Kind       string
		OccurredAt string `json:"occurred_at"`
	}
}

// bulkShop is a server for tests of the commands that handle many ids.
type bulkShop struct {
	t       *testing.T
	addr    string
	records consentv1.RecordServiceClient
}

func newBulkShop(t *testing.T) *bulkShop {
	t.Helper()
	return bulkShopAt(t, clitest.StartServer(t))
}

func bulkShopAt(t *testing.T, addr string) *bulkShop {
	t.Helper()
	return &bulkShop{t, addr, consentv1.NewRecordServiceClient(clitest.Dial(t, addr))}
}

func numberedIDs(n int) (ids []string) {
	for i := range n {
		ids = append(ids, fmt.Sprintf("user-%d", i))
	}
	return ids
}

func grantOf(id string) *consentv1.Event {
	return &consentv1.Event{
		Subject: id, Kind: consentv1.EventKind_EVENT_KIND_GRANTED,
		Scope: &consentv1.Scope{Permissions: []string{byPhone}},
		Evidence: &consentv1.Evidence{
			Method: consentv1.Method_METHOD_WEB_FORM, Source: "checkout", NoticeVersion: 3,
			Reference: "forms/" + uuid.New().String(),
		},
	}
}

func withdrawalOf(id string) *consentv1.Event {
	return &consentv1.Event{
		Subject: id, Kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN,
		Scope: &consentv1.Scope{Permissions: []string{byPhone}},
	}
}

func withdrawalAt(id string, at time.Time) *consentv1.Event {
	event := withdrawalOf(id)
	event.OccurredAt = timestamppb.New(at)
	return event
}

func linkOf(id, other string) *consentv1.Event {
	return &consentv1.Event{
		Subject: id, Kind: consentv1.EventKind_EVENT_KIND_LINKED, Linked: []string{other},
	}
}

func (s *bulkShop) write(events ...*consentv1.Event) {
	s.t.Helper()
	for chunk := range slices.Chunk(events, maxWriteEvents) {
		request := &consentv1.WriteEventsRequest{Events: chunk}
		if _, err := s.records.WriteEvents(s.t.Context(), request); err != nil {
			s.t.Fatal(err)
		}
	}
}

func (s *bulkShop) writeEach(ids []string, eventOf func(id string) *consentv1.Event) {
	s.t.Helper()
	var events []*consentv1.Event
	for _, id := range ids {
		events = append(events, eventOf(id))
	}
	s.write(events...)
}

// list returns the ids' lines whose kinds are in a space-separated list, or all lines for "".
func (s *bulkShop) list(kinds string, ids ...string) string {
	s.t.Helper()
	file := clitest.WriteFile(s.t, "ids.txt", strings.Join(ids, "\n"))
	listing := clitest.Must(s.t, s.addr, "subject", "history", "--ids", file)

	var selected strings.Builder
	for line := range strings.Lines(listing) {
		kind := clitest.Decode[listedEvent](s.t, line).Event.Kind
		if kinds == "" || slices.Contains(strings.Fields(kinds), kind) {
			selected.WriteString(line)
		}
	}
	return selected.String()
}

// retractArgs returns the command line that retracts the given lines.
func (s *bulkShop) retractArgs(lines string, flags ...string) []string {
	s.t.Helper()
	file := clitest.WriteFile(s.t, "wrong.ndjson", lines)
	return append([]string{"record", "retract", "--events", file, "--reason", "bug"}, flags...)
}

func (s *bulkShop) retract(lines string, flags ...string) clitest.Result {
	s.t.Helper()
	return clitest.Ask(s.t, s.addr, s.retractArgs(lines, flags...)...)
}

// summary runs a retraction that has to succeed.
func (s *bulkShop) summary(lines, flag string) retractSummary {
	s.t.Helper()
	out := clitest.Must(s.t, s.addr, s.retractArgs(lines, flag, "-o", "json")...)
	return clitest.Decode[retractSummary](s.t, out)
}

func (s *bulkShop) check(id string) clitest.Result {
	s.t.Helper()
	return clitest.Ask(s.t, s.addr, "check", id, byPhone, "--fully-consistent")
}

func (s *bulkShop) wantAllowed(id string, want bool) {
	s.t.Helper()
	got := s.check(id)
	if got.Code == cli.ExitFailed || (got.Code == cli.ExitDone) != want {
		s.t.Errorf("check %s = %+v, want allowed: %t", id, got, want)
	}
}

func (s *bulkShop) wantRetractions(want int, ids ...string) {
	s.t.Helper()
	if got := strings.Count(s.list("RETRACTED", ids...), "\n"); got != want {
		s.t.Errorf("the histories have %d retractions, want %d", got, want)
	}
}

// proxy returns the address of a server that calls intercept before it forwards a request.
func (s *bulkShop) proxy(intercept func(ctx context.Context, request any) error) (addr string) {
	s.t.Helper()
	return clitest.StartFake(s.t, func(server *grpc.Server) {
		consentv1.RegisterRecordServiceServer(server,
			&recordProxy{to: s.records, intercept: intercept})
	})
}

type recordProxy struct {
	consentv1.UnimplementedRecordServiceServer
	to        consentv1.RecordServiceClient
	intercept func(context.Context, any) error
}

func (p *recordProxy) ListEvents(
	ctx context.Context, r *consentv1.ListEventsRequest,
) (*consentv1.ListEventsResponse, error) {
	if err := p.intercept(ctx, r); err != nil {
		return nil, err
	}
	return p.to.ListEvents(ctx, r)
}

func (p *recordProxy) GetRecord(
	ctx context.Context, r *consentv1.GetRecordRequest,
) (*consentv1.GetRecordResponse, error) {
	return p.to.GetRecord(ctx, r)
}

func (p *recordProxy) WriteEvents(
	ctx context.Context, r *consentv1.WriteEventsRequest,
) (*consentv1.WriteEventsResponse, error) {
	if err := p.intercept(ctx, r); err != nil {
		return nil, err
	}
	return p.to.WriteEvents(ctx, r)
}

// writtenEvents returns the events of a request, or nil for a read or a preview.
func writtenEvents(request any) []*consentv1.Event {
	if write, ok := request.(*consentv1.WriteEventsRequest); ok && !write.GetValidateOnly() {
		return write.GetEvents()
	}
	return nil
}

// wantResult checks a command's exit code, and parts of its standard error.
func wantResult(t *testing.T, got clitest.Result, code int, says ...string) {
	t.Helper()
	isMissing := func(part string) bool { return !strings.Contains(got.Stderr, part) }
	if got.Code != code || slices.ContainsFunc(says, isMissing) {
		t.Errorf("exit code = %d, stderr = %q, want %d with %q", got.Code, got.Stderr, code, says)
	}
}
