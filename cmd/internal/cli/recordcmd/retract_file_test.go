package recordcmd

import (
	"context"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

func wantSummary(t *testing.T, got, want retractSummary) {
	t.Helper()
	diff := cmp.Diff(want, got, cmpopts.EquateEmpty(), cmpopts.IgnoreUnexported(want))
	if diff != "" {
		t.Errorf("record retract --events (-want +got):\n%s", diff)
	}
}

func idsByPhone(n int) changedIDs {
	return changedIDs{IDs: n, Permissions: map[string]int{byPhone: n}}
}

// TestRetractFile previews, retracts and reruns a file, and then undoes its retractions.
func TestRetractFile(t *testing.T) {
	t.Parallel()
	s := newBulkShop(t)
	ids := []string{"anna", "ben", "carla", "dora"}
	s.write(grantOf("anna"), grantOf("ben"), grantOf("carla"))
	s.write(withdrawalOf("anna"), withdrawalOf("ben"))
	clitest.Must(t, s.addr, "record", "erase", "dora")
	wrong := s.list("WITHDRAWN ERASED", ids...) + s.list("GRANTED", "carla")

	want := retractSummary{
		DryRun: true, Events: 4, IDs: 4, OptOuts: 2, Erasures: 1,
		Kinds:   map[string]int{"WITHDRAWN": 2, "ERASED": 1, "GRANTED": 1},
		Allowed: idsByPhone(2), Denied: idsByPhone(1),
	}
	wantSummary(t, s.summary(wrong, "--dry-run"), want)
	const wantTable = "to retract: 4 events of 4 ids WITHDRAWN 2 ERASED 1 GRANTED 1 " +
		"opt-outs: 2 erasures: 1 already retracted: 0 ids that become allowed: 2 " +
		"newsletter/phone 2 ids that become denied: 1 newsletter/phone 1"
	if got := cli.OneLine(s.retract(wrong, "--dry-run").Stdout); got != wantTable {
		t.Errorf("record retract --dry-run = %q, want %q", got, wantTable)
	}
	wantResult(t, s.retract(wrong), cli.ExitUsage, "there is no terminal: add --yes",
		"record birth dates and countries again")
	s.wantRetractions(0, ids...)

	want.DryRun = false
	wantSummary(t, s.summary(wrong+wrong, "--yes"), want)
	s.wantAllowed("anna", true)
	s.wantAllowed("carla", false)

	// A rerun has nothing to confirm.
	repaired := s.list("", ids...)
	wantResult(t, s.retract(wrong), cli.ExitDone, "nothing to retract")
	wantSummary(t, s.summary(s.list("WITHDRAWN", ids...), "--yes"),
		retractSummary{AlreadyRetracted: 2})
	wantResult(t, s.retract(s.list("WITHDRAWN RETRACTED", "anna"), "--yes"), cli.ExitFailed,
		"wrong.ndjson:2: the event is a retraction")
	if got := s.list("", ids...); got != repaired {
		t.Errorf("histories after the reruns =\n%s\nwant\n%s", got, repaired)
	}

	s.summary(s.list("RETRACTED", ids...), "--yes")
	s.wantAllowed("anna", false)
	s.wantAllowed("carla", true)
}

func TestRetractFileFromStandardInput(t *testing.T) {
	t.Parallel()
	s := newBulkShop(t)
	s.write(grantOf("jürgen"))

	// A time zone in the settings isn't a flag that the user has to omit.
	got := clitest.Call{
		Args:  strings.Fields("record retract --events - --reason bug --yes"),
		Stdin: savedForms["PowerShell"](s.list("", "jürgen")),
		Env:   append(clitest.SettingsFor(t, s.addr), "CONSENTD_TIMEZONE=Europe/Berlin"),
	}.Run(t)
	wantResult(t, got, cli.ExitDone)
	s.wantAllowed("jürgen", false)
}

// TestMalformedFileChangesNothing puts each defect behind a valid line.
func TestMalformedFileChangesNothing(t *testing.T) {
	t.Parallel()
	s := newBulkShop(t)
	s.write(grantOf("anna"), grantOf("ben"))
	anna, ben := s.list("", "anna"), s.list("", "ben")
	replaced := func(pattern, with string) string {
		return anna + regexp.MustCompile(pattern).ReplaceAllString(ben, with)
	}

	for _, tt := range []struct{ name, file, says string }{
		{"empty", "", "wrong.ndjson: no events: check the filter"},
		{"array", "[]\n", "wrong.ndjson:1: not an event"},
		{"gzip", "\x1f\x8b\x08", "save the lines as uncompressed UTF-8"},
		{"truncated", anna + ben[:len(ben)/2], "wrong.ndjson:2: invalid JSON"},
		{"message", anna + "consentd: interrupted\n", "wrong.ndjson:2: invalid JSON"},
		{"filter without select", anna + "true\n", "wrong.ndjson:2: not an event: pass whole"},
		{"null", anna + "null\n", ":2: not an event"},
		{"no subject", replaced(`"subject"`, `"x"`), ":2: not an event"},
		{"no tenant", replaced(`"tenant"`, `"x"`), ":2: not an event"},
		{"no revision", replaced(`"revision"`, `"x"`), ":2: not an event"},
		{"bad revision", replaced(`"revision":"`, `$0!`), ":2: not an event"},
		{"no position", replaced(`"position"`, `"x"`), ":2: not an event"},
		{"no time", replaced(`"occurred_at"`, `"x"`), ":2: not an event"},
		{"other tenant", replaced(`"default"`, `"b"`), `:2: the event belongs to tenant "b"`},
		{"other id", replaced(`"ben"`, `"carla"`), "wrong.ndjson:2: event not found"},
		{"other position", replaced(`"position":\d+`, `"position":7`), ":2: event not found"},
		{"other time", replaced(`"occurred_at":"\d+`, `"occurred_at":"2020`), ":2: event not"},
		{"invalid id", replaced(`ben`, strings.Repeat("b", 300)), "wrong.ndjson:2: "},
	} {
		t.Run(tt.name, func(t *testing.T) {
			wantResult(t, s.retract(tt.file, "--yes"), cli.ExitFailed, tt.says)
		})
	}
	s.wantRetractions(0, "anna", "ben")
}

// TestRejectedPreviewChangesNothing lets the server reject only the last id.
func TestRejectedPreviewChangesNothing(t *testing.T) {
	t.Parallel()
	s := newBulkShop(t)
	s.write(grantOf("anna"), grantOf("ben"), grantOf("ben"))
	proxy := s.proxy(func(_ context.Context, request any) error {
		write, _ := request.(*consentv1.WriteEventsRequest)
		if hasEventOf(write.GetEvents(), "ben") {
			return clitest.StatusError(t, codes.FailedPrecondition, "TOO_MANY_LINKS", "too many")
		}
		return nil
	})

	got := clitest.Ask(t, proxy, s.retractArgs(s.list("", "anna", "ben"), "--yes")...)
	wantResult(t, got, cli.ExitFailed, "nothing was written", "wrong.ndjson:2: too many")
	s.wantRetractions(0, "anna", "ben")
}

// TestRejectedUndoNamesFirstLine undoes retractions, which are sent in reverse order.
func TestRejectedUndoNamesFirstLine(t *testing.T) {
	t.Parallel()
	s := newBulkShop(t)
	s.write(grantOf("anna"), grantOf("anna"))
	s.summary(s.list("", "anna"), "--yes")
	proxy := s.proxy(func(_ context.Context, request any) error {
		if _, isWrite := request.(*consentv1.WriteEventsRequest); isWrite {
			return clitest.StatusError(t, codes.FailedPrecondition, "TOO_MANY_LINKS", "too many")
		}
		return nil
	})

	got := clitest.Ask(t, proxy, s.retractArgs(s.list("RETRACTED", "anna"), "--yes")...)
	wantResult(t, got, cli.ExitFailed, "wrong.ndjson:1: too many")
}

func hasEventOf(events []*consentv1.Event, id string) bool {
	isOfID := func(e *consentv1.Event) bool { return e.GetSubject() == id }
	return slices.ContainsFunc(events, isOfID)
}

// TestRejectedWritesSpareOtherIDs rejects two ids of a batch after their preview has succeeded.
func TestRejectedWritesSpareOtherIDs(t *testing.T) {
	t.Parallel()
	s := newBulkShop(t)
	ids := []string{"anna", "ben", "carla", "dora", "emil"}
	s.writeEach(ids, grantOf)
	wrong := s.list("", ids...)
	proxy := s.proxy(func(_ context.Context, request any) error {
		switch events := writtenEvents(request); {
		case hasEventOf(events, "ben"):
			return clitest.StatusError(t, codes.FailedPrecondition, "TOO_MANY_LINKS", "too many")
		case hasEventOf(events, "dora"):
			return clitest.StatusError(t, codes.InvalidArgument, "INVALID_ARGUMENT", "not found")
		default:
			return nil
		}
	})

	got := clitest.Ask(t, proxy, s.retractArgs(wrong, "--yes")...)
	wantResult(t, got, cli.ExitFailed, "the retraction is incomplete", "wrong.ndjson:2: too many",
		"wrong.ndjson:4: not found")
	s.wantRetractions(3, "anna", "carla", "emil")
	s.wantRetractions(0, "ben", "dora")

	wantSummary(t, s.summary(wrong, "--yes"), retractSummary{
		Events: 2, IDs: 2, Kinds: map[string]int{"GRANTED": 2},
		AlreadyRetracted: 3, Denied: idsByPhone(2),
	})
}

// TestErrorOfWholeFileNamesNoLine uses errors that no change to the file would fix.
func TestErrorOfWholeFileNamesNoLine(t *testing.T) {
	t.Parallel()
	s := newBulkShop(t)
	s.write(grantOf("anna"))
	wrong := s.list("", "anna")
	denying := s.proxy(func(context.Context, any) error {
		return clitest.StatusError(t, codes.PermissionDenied, "PERMISSION_DENIED", "missing role")
	})

	for says, got := range map[string]clitest.Result{
		"reason":       s.retract(wrong, "--yes", "--reason", strings.Repeat("x", 600)),
		"missing role": clitest.Ask(t, denying, s.retractArgs(wrong, "--yes")...),
	} {
		if !strings.Contains(got.Stderr, says) || strings.Contains(got.Stderr, "wrong.ndjson") {
			t.Errorf("stderr = %q, want %q without a line", got.Stderr, says)
		}
	}
}

// TestRetractFileCountsLinkedIDs checks the counts for linked ids against the actual answers.
func TestRetractFileCountsLinkedIDs(t *testing.T) {
	t.Parallel()
	type events = []*consentv1.Event
	viaB := events{linkOf("a", "b"), linkOf("b", "c")}
	grants := events{grantOf("a"), grantOf("b"), grantOf("c")}
	toGuest := events{linkOf("a", "guest"), linkOf("b", "guest"), linkOf("c", "guest")}
	grantedAt, withdrawnAt := time.Now().Add(-2*time.Hour), time.Now().Add(-time.Hour)
	for _, grant := range grants {
		grant.OccurredAt = timestamppb.New(grantedAt)
	}
	sameTime := func(id string) *consentv1.Event { return withdrawalAt(id, withdrawnAt) }

	for _, tt := range []struct {
		name, kind, listed string
		events             events
	}{
		{"both ids have a wrong opt-out", "WITHDRAWN", "a b", slices.Concat(grants,
			events{linkOf("a", "b"), withdrawalOf("a"), withdrawalOf("b")})},
		{"a chain of links", "WITHDRAWN", "a c b", slices.Concat(grants, viaB,
			events{withdrawalOf("a"), withdrawalOf("b"), withdrawalOf("c")})},
		{"opt-outs linked by an unlisted id", "WITHDRAWN", "a c", slices.Concat(grants, viaB,
			events{withdrawalOf("a"), withdrawalOf("c")})},
		{"opt-outs of the same time", "WITHDRAWN", "a c",
			slices.Concat(grants, viaB, events{sameTime("a"), sameTime("c")})},
		{"consents linked by an unlisted id", "GRANTED", "a c", slices.Concat(grants, viaB)},
		{"only an unlisted id has the consent", "WITHDRAWN", "a",
			events{grantOf("b"), linkOf("a", "b"), withdrawalOf("a")}},
		{"two spellings", "WITHDRAWN", "a@example.com A@example.com",
			events{grantOf("a@example.com"), withdrawalOf("a@example.com")}},
		{"only the hub is listed", "LINKED", "guest",
			slices.Concat(grants, toGuest, events{withdrawalOf("a")})},
		{"the hub is unlisted", "LINKED", "a b c",
			slices.Concat(grants, toGuest, events{withdrawalOf("a")})},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			s := newBulkShop(t)
			for _, event := range tt.events {
				s.write(event)
			}
			countAllowed := func() (n int) {
				for _, id := range []string{"a", "b", "c", "a@example.com"} {
					if s.check(id).Code == cli.ExitDone {
						n++
					}
				}
				return n
			}

			before := countAllowed()
			got := s.retract(s.list(tt.kind, strings.Fields(tt.listed)...), "--yes")
			gained := countAllowed() - before
			if gained == 0 {
				t.Fatalf("the retraction has changed no answer: %+v", got)
			}
			wantCounts(t, got, max(gained, 0), max(-gained, 0))
		})
	}
}

// TestUndoKeepsFormerlyLinkedIDsTogether lists a whole batch between the two ids of a link.
func TestUndoKeepsFormerlyLinkedIDsTogether(t *testing.T) {
	t.Parallel()
	s := newBulkShop(t)
	others := numberedIDs(idsPerBatch)
	s.writeEach(others, withdrawalOf)
	s.write(grantOf("anna"), linkOf("anna", "cookie"))
	s.write(withdrawalOf("cookie"))
	s.summary(s.list("LINKED", "anna", "cookie")+s.list("", others...), "--yes")

	undo := s.list("RETRACTED", slices.Concat([]string{"anna"}, others, []string{"cookie"})...)
	proxy := s.proxy(func(_ context.Context, request any) error {
		events := writtenEvents(request)
		if hasEventOf(events, "anna") != hasEventOf(events, "cookie") {
			t.Error("a write has only one id of the link, want both")
		}
		return nil
	})
	wantCounts(t, clitest.Ask(t, proxy, s.retractArgs(undo, "--yes")...), 0, 1)
	s.wantAllowed("anna", false)
}

// wantCounts checks that a retraction has printed exact counts, and no warning.
func wantCounts(t *testing.T, got clitest.Result, allowed, denied int) {
	t.Helper()
	want := fmt.Sprintf(`become allowed: %d\b.* become denied: %d\b`, allowed, denied)
	if !regexp.MustCompile(want).MatchString(cli.OneLine(got.Stdout)) || got.Stderr != "" {
		t.Errorf("record retract --events = %+v, want only %s", got, want)
	}
}

// TestRetractEventsOfSameTime dates all wrong opt-outs alike, so that their time can't tell the
// customers apart.
func TestRetractEventsOfSameTime(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	s := newBulkShop(t)
	ids := numberedIDs(maxWriteEvents + 1)
	s.writeEach(ids, grantOf)
	s.writeEach(ids, func(id string) *consentv1.Event { return linkOf(id, "cookie-"+id) })
	at := time.Now()
	s.writeEach(ids, func(id string) *consentv1.Event { return withdrawalAt(id, at) })

	got := s.retract(s.list("WITHDRAWN", ids...), "--yes")
	want := fmt.Sprintf("become allowed: at least %d ", len(ids))
	if !strings.Contains(cli.OneLine(got.Stdout), want) || got.Stderr != "" {
		t.Errorf("record retract --events = %+v, want only %q", got, want)
	}
	s.wantRetractions(len(ids), ids...)
}

// TestRetractLinksToHub retracts the links of customers to one id, through which they share the
// first customer's opt-out. Each customer has logged in twice, and each link has two lines.
func TestRetractLinksToHub(t *testing.T) {
	t.Parallel()
	customers := numberedIDs(20)
	if testlong.Full() {
		customers = numberedIDs(99) // the largest group
	}
	n := len(customers)

	s := newBulkShop(t)
	s.writeEach(customers, grantOf)
	for range 2 {
		s.writeEach(customers, func(id string) *consentv1.Event { return linkOf(id, "guest") })
	}
	s.write(withdrawalOf(customers[0]))

	wrong := s.list("LINKED", append([]string{"guest"}, customers...)...)
	wantCounts(t, s.retract(wrong, "--yes"), n-1, 0)
	s.wantAllowed(customers[0], false)
	s.wantAllowed(customers[n-1], true)
	wantSummary(t, s.summary(wrong, "--yes"), retractSummary{AlreadyRetracted: 2 * n})
}

// TestRecordLostRepeatAgain follows docs/bad-deploy.md for a real repeat of a wrong opt-out.
func TestRecordLostRepeatAgain(t *testing.T) {
	t.Parallel()
	s := newBulkShop(t)
	grant, dated := grantOf("anna"), withdrawalAt("anna", time.Now().Add(-24*time.Hour))
	grant.OccurredAt = timestamppb.New(time.Now().Add(-48 * time.Hour))
	s.write(grant, dated)
	s.write(dated)
	wrong := s.list("WITHDRAWN", "anna")

	clitest.Must(t, s.addr, "record", "withdraw", "anna", byPhone, "--source", "repair-1",
		"--at", dated.GetOccurredAt().AsTime().Format(time.RFC3339Nano))
	s.summary(wrong, "--yes")
	s.wantAllowed("anna", false)
}

// TestRetractFileReportsMissingComparison uses an id that writes accept, but checks don't.
func TestRetractFileReportsMissingComparison(t *testing.T) {
	t.Parallel()
	s := newBulkShop(t)
	s.write(grantOf("anna"), withdrawalOf("undefined"))

	got := s.retract(s.list("", "anna", "undefined"), "--yes")
	wantResult(t, got, cli.ExitDone, "more answers may change")
	for _, want := range []string{"allowed: at least 0", "denied: at least 1"} {
		if !strings.Contains(cli.OneLine(got.Stdout), want) {
			t.Errorf("record retract --events = %q, want %q", got.Stdout, want)
		}
	}
	s.wantRetractions(2, "anna", "undefined")
}

// TestRetractFileAfterRestore retracts one of two opt-outs that a restore has copied.
func TestRetractFileAfterRestore(t *testing.T) {
	t.Parallel()
	s := newBulkShop(t)
	backup := filepath.Join(t.TempDir(), "backup")
	clitest.Must(t, s.addr, "cluster", "backup", backup)
	clitest.Must(t, s.addr, "record", "object", "anna", "--all", "--at", "2026-01-01")
	s.write(withdrawalOf("anna"))
	outdated := s.list("WITHDRAWN", "anna")
	clitest.Must(t, s.addr, "cluster", "restore", backup, "--replace")

	wantResult(t, s.retract(outdated, "--yes"), cli.ExitFailed,
		"wrong.ndjson:1: event not found", "a restore or a merge")

	fresh := s.list("WITHDRAWN", "anna")
	stampOf := func(line string) string { return clitest.Decode[listedEvent](t, line).Stamp }
	if stampOf(fresh) != stampOf(outdated) {
		t.Errorf("stamp after the restore = %s, want %s", stampOf(fresh), stampOf(outdated))
	}
	s.summary(fresh, "--yes")
	for kind, want := range map[string]bool{"WITHDRAWN": true, "OBJECTED": false} {
		if line := s.list(kind, "anna"); strings.Contains(line, "retracted_at") != want {
			t.Errorf("%s = %s, want retracted: %t", kind, line, want)
		}
	}
}

// TestEventsWithSameRevisionAndPosition uses a history that a restore by 0.1.0 has copied.
func TestEventsWithSameRevisionAndPosition(t *testing.T) {
	var history []*consentv1.RecordedEvent
	for second := range int64(3) {
		history = append(history, &consentv1.RecordedEvent{
			Event:    &consentv1.Event{OccurredAt: timestamppb.New(time.Unix(1.7e9+second, 0))},
			Revision: clitest.FakeRevision, Position: new(uint32(0)),
		})
	}

	line := eventLine{eventRef: refOf(history[1])}
	found, _ := lookUp(linesOfID{"anna", []eventLine{line}}, history)
	got := new(fileRetraction).retractions([]*target{found})

	want := history[1].GetEvent().GetOccurredAt().AsTime()
	if len(got) != 1 || !got[0].GetRetraction().GetEventOccurredAt().AsTime().Equal(want) {
		t.Errorf("retractions = %v, want one for the event of %v", got, want)
	}
}

// TestRetractFileWritesPersonAtomically spreads a person's events over the file, and makes the
// command halve its batch.
func TestRetractFileWritesPersonAtomically(t *testing.T) {
	t.Parallel()
	s := newBulkShop(t)
	s.write(grantOf("anna"), grantOf("1001"), grantOf("ben"), linkOf("anna", "1001"))
	s.write(withdrawalOf("anna"))
	wrong := s.list("GRANTED", "anna", "ben", "1001") + s.list("WITHDRAWN", "anna")

	sizes := make(chan int, 8)
	proxy := s.proxy(func(_ context.Context, request any) error {
		events := writtenEvents(request)
		if events != nil {
			sizes <- len(events)
		}
		if len(events) == 4 {
			return clitest.StatusError(t, codes.FailedPrecondition, "HISTORY_TOO_LONG", "long")
		}
		return nil
	})
	clitest.Must(t, proxy, s.retractArgs(wrong, "--yes")...)

	var got []int
	for len(sizes) > 0 {
		got = append(got, <-sizes)
	}
	if want := []int{4, 3, 1}; !slices.Equal(got, want) {
		t.Errorf("events per write = %v, want %v", got, want)
	}
}

func TestBatchesOf(t *testing.T) {
	groupOf := func(events, readsPerEvent int) []*target {
		return []*target{{events: make([]targetEvent, events), readsPerEvent: readsPerEvent}}
	}
	small, long := groupOf(1, 2), groupOf(1, maxBatchReads)
	groups := slices.Repeat([][]*target{small}, idsPerBatch+1)

	var got []int
	for _, b := range batchesOf(append(groups, long, small, groupOf(5, 5))) {
		got = append(got, len(b))
	}
	if want := []int{idsPerBatch, 1, 1, 2}; !slices.Equal(got, want) {
		t.Errorf("groups per batch = %v, want %v", got, want)
	}
}

// TestRetractManyEventsOfOneID retracts more events than fit in one write. The id's oldest event
// blocks, so the id must be denied between all writes.
func TestRetractManyEventsOfOneID(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	s := newBulkShop(t)
	const grants = maxWriteEvents
	s.write(&consentv1.Event{
		Subject: "anna", Kind: consentv1.EventKind_EVENT_KIND_RESTRICTED,
		OccurredAt: timestamppb.New(time.Now().Add(-2 * time.Hour)),
	})
	at := time.Now().Add(-time.Hour)
	s.writeEach(slices.Repeat([]string{"anna"}, grants), func(id string) *consentv1.Event {
		at = at.Add(time.Second)
		grant := grantOf(id)
		grant.OccurredAt = timestamppb.New(at)
		return grant
	})

	var writes atomic.Int64
	proxy := s.proxy(func(_ context.Context, request any) error {
		if writtenEvents(request) != nil {
			writes.Add(1)
			s.wantAllowed("anna", false)
		}
		return nil
	})
	got := clitest.Ask(t, proxy, s.retractArgs(s.list("", "anna"), "--yes", "--timeout", "2m")...)
	wantResult(t, got, cli.ExitDone, "more answers may change")
	s.wantRetractions(grants+1, "anna")
	if got := writes.Load(); got != 2 {
		t.Errorf("the command made %d writes, want 2", got)
	}
}

// TestRetractFileRetriesOverload rejects every third call of both commands.
func TestRetractFileRetriesOverload(t *testing.T) {
	t.Parallel()
	s := newBulkShop(t)
	ids := numberedIDs(3)
	s.writeEach(ids, grantOf)

	var calls atomic.Int64
	limited := *s
	limited.addr = s.proxy(func(context.Context, any) error {
		if calls.Add(1)%3 == 0 {
			return clitest.StatusError(t, codes.ResourceExhausted, "OVERLOADED", "overloaded")
		}
		return nil
	})
	limited.summary(limited.list("", ids...), "--yes")
	s.wantRetractions(len(ids), ids...)
}

// TestRetractFileAfterKill kills the command when the server has accepted half of its writes.
func TestRetractFileAfterKill(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	s := newBulkShop(t)
	const half = maxBatchReads / 3 // one batch of ids with two events
	ids := numberedIDs(2 * half)
	s.writeEach(ids, grantOf)
	s.writeEach(ids, withdrawalOf)
	wrong := s.list("WITHDRAWN", ids...)

	var writes atomic.Int64
	proxy := s.proxy(func(ctx context.Context, request any) error {
		if writtenEvents(request) != nil && writes.Add(1) > 1 {
			<-ctx.Done()
		}
		return ctx.Err()
	})
	cmd := clitest.Checked.Command(t, s.retractArgs(wrong, "--yes")...)
	cmd.Env = append(cmd.Env, clitest.SettingsFor(t, proxy)...)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	testwait.For(t, "half of the retractions", func() bool {
		return strings.Count(s.list("RETRACTED", ids...), "\n") == half
	})
	if err := cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	_ = cmd.Wait() // reports the signal

	wantSummary(t, s.summary(wrong, "--yes"), retractSummary{
		Events: half, IDs: half, OptOuts: half, Kinds: map[string]int{"WITHDRAWN": half},
		AlreadyRetracted: half, Allowed: idsByPhone(half),
	})
	s.wantRetractions(len(ids), ids...)
}

// TestRetractFileDuringFailover kills the leader after the first write.
func TestRetractFileDuringFailover(t *testing.T) {
	testlong.SkipUnlessFull(t)
	t.Parallel()
	c := clitest.Checked.Cluster(t, 3)
	leader := c.WaitStatus(t, c.Members[0], "a healthy cluster", clitest.Healthy(3, 3)).Leader
	s := bulkShopAt(t, c.Except(leader)[0].Addr)
	ids := numberedIDs(2000)
	s.writeEach(ids, withdrawalOf)
	args := s.retractArgs(s.list("", ids...), "--yes")

	var running sync.WaitGroup
	defer running.Wait()
	running.Go(func() {
		wantResult(t, clitest.Ask(t, strings.Join(c.Addrs(), ","), args...), cli.ExitDone)
	})
	testwait.For(t, "the first write", func() bool { return s.list("RETRACTED", ids[0]) != "" })
	c.Member(t, leader).Kill(t)

	running.Wait()
	s.wantRetractions(len(ids), ids...)
}

func TestRetractFileUsage(t *testing.T) {
	for args, says := range map[string]string{
		"--events f":                       "missing --reason",
		"anna A/0 --reason x --yes":        "--yes requires --events",
		"anna --events f":                  "--events can't be combined with SUBJECT",
		"--events f --events g":            "--events accepts one file",
		"--events f --everywhere":          "--everywhere applies only to a single event",
		"--events f --request-id 1":        "--request-id applies only to a single event",
		"--events f --event-at 2026-01-10": "--event-at applies only to a single event",
		"--events f --timezone UTC":        "--timezone applies only to a single event",
	} {
		got := clitest.Run(t, strings.Fields("record retract "+args)...)
		wantResult(t, got, cli.ExitUsage, says)
	}
}
