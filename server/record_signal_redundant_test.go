package server

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	"uuid"

	"github.com/anishathalye/porcupine"
	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/privacysignal"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"
)

const sitePolicy = bannerPolicy + `
  newsletter: {direct_marketing: true, bases: [consent], channels: {email: }}
`

var gpc = &consentv1.Signals{Gpc: true}

// site is a test cluster that uses sitePolicy.
type site struct {
	leader    *replica
	followers []*replica
}

func optionsOf(node *cluster.Node) Options {
	return Options{State: node, Records: node, Policies: node, Cluster: node, Watching: node}
}

// serverWith starts an additional server backed by the replica's node.
func serverWith(t *testing.T, r *replica, o Options) banner {
	t.Helper()
	front := &replica{id: r.id, node: r.node}
	_, conn := serve(t, o)
	front.rig.connect(conn)
	return banner{front, t}
}

// countingNode counts the writes that a server proposes. The log index can't show them, because the
// leader also appends entries in the background.
type countingNode struct {
	*cluster.Node
	writes atomic.Int64
}

func (n *countingNode) Write(ctx context.Context, w backend.Write) (backend.WriteResult, error) {
	n.writes.Add(1)
	return n.Node.Write(ctx, w)
}

// Preview ignores the deadline, because the server writes a replay if its preview is slow.
func (n *countingNode) Preview(ctx context.Context, w backend.Write) (backend.WriteResult, error) {
	return n.Node.Preview(context.WithoutCancel(ctx), w)
}

// countedServer is a server whose writes are counted.
type countedServer struct {
	banner
	counter *countingNode
}

func countedServerOf(t *testing.T, r *replica, isSidecar bool) countedServer {
	t.Helper()
	counter := &countingNode{Node: r.node}
	o := optionsOf(r.node)
	o.Records = counter
	if isSidecar {
		behindSidecar(t, &o)
	}
	return countedServer{serverWith(t, r, o), counter}
}

// writes reports whether call makes the server propose a log entry.
func (s countedServer) writes(call func()) bool {
	before := s.counter.writes.Load()
	call()
	return s.counter.writes.Load() > before
}

// denies reports whether a linearizable check of "ads" on the leader is denied.
func (s site) denies(t *testing.T, subject string, also ...string) bool {
	t.Helper()
	reply := must[*consentv1.CheckResponse](t)(s.leader.permissions.Check(background(t),
		&consentv1.CheckRequest{
			Subject: subject, AlsoKnownAs: also, Permissions: []string{"ads"},
			Consistency: fullyConsistent,
		}))
	return !reply.GetResults()[0].GetAnswer().GetAllowed()
}

// newGrant returns a consent with a unique proof reference and no timestamp, so the server uses the
// arrival time.
func newGrant(subject, permission string) *consentv1.Event {
	return grant(subject, permission, func(e *consentv1.Event) {
		e.OccurredAt = nil
		e.Evidence.Reference = uuid.New().String()
	})
}

func linkOf(subject, other string) *consentv1.Event {
	link := eventOf(subject, consentv1.EventKind_EVENT_KIND_LINKED)
	link.Linked = []string{other}
	return link
}

func unlinkOf(subject string) *consentv1.Event {
	return aboutEverything(subject, consentv1.EventKind_EVENT_KIND_UNLINKED)
}

func aboutEverything(subject string, kind consentv1.EventKind) *consentv1.Event {
	return &consentv1.Event{Subject: subject, Kind: kind, Scope: &consentv1.Scope{Everything: true}}
}

func TestRedundantSignals(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	var s site
	s.leader, s.followers = startCluster(t)
	s.leader.put(t, sitePolicy)

	t.Run("write only renewals", s.repeatsWriteOnlyRenewals)
	t.Run("override the consent of an alias", s.overridesAlias)
	t.Run("apply to the next owner of an id", s.nextOwnerOptsOut)
	t.Run("outlast the undo of an import", s.importedOptOutLasts)
	t.Run("leave a retry its first result", s.retryGetsFirstResult)
	t.Run("wait for sidecars", s.waitsEverywhere)
	t.Run("are linearizable", s.isLinearizable)
	t.Run("need a quorum", s.needsQuorum)
}

func (s site) repeatsWriteOnlyRenewals(t *testing.T) {
	var never time.Time
	click := agreedAt.Add(9 * time.Hour)
	tomorrow := time.Now().UTC().Truncate(24*time.Hour).AddDate(0, 0, 1)
	servers := map[string]countedServer{
		"leader":   countedServerOf(t, s.leader, false),
		"follower": countedServerOf(t, s.followers[0], false),
		"sidecar":  countedServerOf(t, s.followers[1], true),
	}

	for _, tt := range []struct {
		name    string
		signals *consentv1.Signals
		at      time.Time
		renews  bool
	}{
		{"gpc", gpc, never, true},
		{"do-not-sell", &consentv1.Signals{Gpp: "DBABBg~BVUAAABY.QA"}, never, true},
		{"refusal", stringOf(refused, agreedAt), never, false},
		{"new-refusal", stringOf(refused, tomorrow), never, true},
		{"dated-refusal", stringOf(refused, agreedAt), click, false},
		{"consent", stringOf(agreed, agreedAt), never, false},
		{"dated-consent", stringOf(agreed, agreedAt), click, false},
		{"consent-and-gpc", &consentv1.Signals{TcString: agreed, Gpc: true}, never, true},
	} {
		for name, b := range servers {
			subject := tt.name + "-" + name
			first := b.signal(subject, tt.signals, tt.at)

			var repeat *consentv1.RecordSignalResponse
			writes := b.writes(func() { repeat = b.signal(subject, tt.signals, tt.at) })
			if writes != tt.renews {
				t.Errorf("%s: replay appended a log entry: %t, want %t", subject, writes, tt.renews)
			}

			recorded := repeat.GetRecorded()
			if len(recorded) != 1 || recorded[0].GetEffect() != consentv1.Effect_EFFECT_UNCHANGED {
				t.Errorf("%s: replayed signal recorded %v, want one EFFECT_UNCHANGED",
					subject, recorded)
			}
			written := must[consent.Revision](t)(consent.ParseRevision(first.GetRevision()))
			token := must[consent.Revision](t)(consent.ParseRevision(repeat.GetRevision()))
			if token.Epoch != written.Epoch || token.Index < written.Index {
				t.Errorf("%s: revision of the replay = %v, want at least %v",
					subject, token, written)
			}
		}
	}
}

// overridesAlias repeats a signal after a consent under another id, which may be the same person's.
func (s site) overridesAlias(t *testing.T) {
	b := banner{s.leader, t}
	b.signal("regular", gpc, time.Time{})
	b.send(newGrant("stranger", "ads"))
	for range 5 {
		b.signal("regular", gpc, time.Time{})
	}

	if !s.denies(t, "stranger", "regular") {
		t.Error("Check() after a consent and a repeated GPC signal = ALLOW, want DENY")
	}
	if got := b.historyLength("regular"); got != 4 {
		t.Errorf("history has %d events, want the first and the last copy of two objections", got)
	}
}

// nextOwnerOptsOut repeats a signal on a reassigned id. The former owner's signal is still in the
// id's history, but no longer in its record.
func (s site) nextOwnerOptsOut(t *testing.T) {
	b := banner{s.leader, t}
	var never time.Time
	b.send(newGrant("next-owner", "ads"))
	b.send(linkOf("tablet", "former-owner"))
	b.signal("tablet", gpc, never)

	b.send(aboutEverything("tablet", consentv1.EventKind_EVENT_KIND_INVALIDATED))
	b.send(unlinkOf("tablet"))
	if s.denies(t, "next-owner", "tablet") {
		t.Fatal("Check() after reassigning the id = DENY, want ALLOW")
	}

	b.signal("tablet", gpc, never)
	if !s.denies(t, "next-owner", "tablet") {
		t.Error("Check() after the new owner's GPC signal = ALLOW, want DENY")
	}
}

// importedOptOutLasts checks that a signal survives the undo of an import that contained the same
// opt-out.
func (s site) importedOptOutLasts(t *testing.T) {
	b := banner{s.leader, t}
	b.send(newGrant("imported", "ads"))
	undo := importObjections(t, s.leader.node, "imported")
	if !s.denies(t, "imported") {
		t.Fatal("Check() after importing objections = ALLOW, want DENY")
	}

	b.signal("imported", gpc, time.Time{})
	undo()
	if !s.denies(t, "imported") {
		t.Error("Check() after undoing the import = ALLOW, want DENY from the signal")
	}
}

// importObjections imports the objections that a Global Privacy Control signal would record. It
// returns a function that undoes the import.
func importObjections(t *testing.T, node *cluster.Node, subject string) (undo func()) {
	t.Helper()
	number := must[uint64](t)(node.BeginImport(background(t), defaultTenant, 0))
	write := backend.Write{
		Tenant: defaultTenant, RequestID: node.NewRequestID(),
		Import: true, ImportNumber: number, Rows: []uint64{1, 1},
	}
	kinds := []event.ObjectionKind{event.ObjectionProfiling, event.ObjectionUnclear}
	for _, kind := range kinds {
		write.Events = append(write.Events, event.SubjectEvent{
			Subject: subject,
			Event: event.Event{
				Kind: event.Objected, Objection: kind, OccurredAt: consent.TimeOf(time.Now()),
				Scope:    event.Scope{Permissions: []string{"ads"}},
				Evidence: event.Evidence{Source: privacysignal.SourceGPC},
			},
		})
	}
	must[backend.WriteResult](t)(node.Write(background(t), write))

	return func() {
		_, _, err := node.UndoImport(background(t), defaultTenant, number, "", 10,
			func(backend.UndoneSubject) {})
		if err != nil {
			t.Error(err)
		}
	}
}

func (s site) retryGetsFirstResult(t *testing.T) {
	request := &consentv1.RecordSignalRequest{
		Subject: "retried", Signals: stringOf(agreed, agreedAt),
		OccurredAt: timestamppb.New(agreedAt.Add(9 * time.Hour)),
		RequestId:  uuid.NewV7().String(),
	}
	record := func(r *replica) *consentv1.RecordSignalResponse {
		reply, err := r.records.RecordSignal(background(t), request)
		return must[*consentv1.RecordSignalResponse](t)(reply, err)
	}

	first := record(s.leader)
	retry := record(s.followers[0])
	if retry.GetRevision() != first.GetRevision() ||
		retry.GetRecorded()[0].GetEffect() != consentv1.Effect_EFFECT_APPLIED {
		t.Errorf("retried RecordSignal() = %v, want the first attempt's result %v", retry, first)
	}
}

const shortBound = 150 * time.Millisecond

// shortBoundNode reports a short staleness bound, so that a test can wait for it.
type shortBoundNode struct{ *cluster.Node }

func (shortBoundNode) EverywhereWithin() time.Duration { return shortBound }

// waitsEverywhere checks that a repeated opt-out honors WAIT_FOR_EVERYWHERE, because the original
// may not have reached all sidecars yet.
func (s site) waitsEverywhere(t *testing.T) {
	o := optionsOf(s.leader.node)
	o.Records = shortBoundNode{s.leader.node}
	b := serverWith(t, s.leader, o)

	began := time.Now()
	b.signal("awaited", gpc, time.Time{})
	must[*consentv1.RecordSignalResponse](t)(b.records.RecordSignal(background(t),
		&consentv1.RecordSignalRequest{
			Subject: "awaited", Signals: gpc, WaitFor: consentv1.WaitFor_WAIT_FOR_EVERYWHERE,
		}))
	if took := time.Since(began); took < shortBound {
		t.Errorf("RecordSignal() returned %v after the first signal, want at least %v",
			took, shortBound)
	}
}

// lastWordModel models a register: a check is allowed if the last write was a consent. The input is
// the operation name, and a check's output is whether it was allowed.
var lastWordModel = porcupine.Model{
	Init: func() any { return false },
	Step: func(allows, operation, output any) (bool, any) {
		switch operation {
		case "consent":
			return true, true
		case "signal":
			return true, false
		case "check":
			return output == allows, allows
		default: // a link doesn't affect a check that passes both ids
			return true, allows
		}
	},
}

// isLinearizable sends signals for a cookie id to all replicas while the customer concurrently
// gives consent. The two ids are linked halfway through.
func (s site) isLinearizable(t *testing.T) {
	const rounds, cookie, customer = 30, "racing-cookie", "racing-customer"
	var (
		mu      sync.Mutex
		history []porcupine.Operation
		began   = time.Now()
	)
	run := func(operation string, call func() (allows bool, err error)) {
		from := time.Since(began)
		allows, err := call()
		if err != nil {
			t.Errorf("%s operation failed: %v", operation, err)
		}

		// Events in the same millisecond are unordered, so extend each operation by a full
		// millisecond.
		stamped := consent.TimeOf(time.Now()) + 1
		testwait.For(t, "the clock to pass the event", func() bool {
			return consent.TimeOf(time.Now()) > stamped
		})

		mu.Lock()
		defer mu.Unlock()
		history = append(history, porcupine.Operation{
			Input: operation, Output: allows, Call: int64(from), Return: int64(time.Since(began)),
		})
	}
	write := func(operation string, e *consentv1.Event) {
		run(operation, func() (bool, error) {
			_, err := s.leader.records.WriteEvents(background(t), events(e))
			return false, err
		})
	}
	view := func(r *replica) {
		run("signal", func() (bool, error) {
			request := &consentv1.RecordSignalRequest{Subject: cookie, Signals: gpc}
			_, err := r.records.RecordSignal(background(t), request)
			return false, err
		})
		run("check", func() (bool, error) {
			reply, err := r.permissions.Check(background(t), &consentv1.CheckRequest{
				Subject: customer, AlsoKnownAs: []string{cookie}, Permissions: []string{"ads"},
				Consistency: fullyConsistent,
			})
			return err == nil && reply.GetResults()[0].GetAnswer().GetAllowed(), err
		})
	}

	replicas := append([]*replica{s.leader}, s.followers...)
	for round := range rounds {
		var calls sync.WaitGroup
		calls.Go(func() { view(replicas[round%3]) })
		calls.Go(func() {
			write("consent", newGrant(customer, "ads"))
			view(replicas[(round+1)%3])
		})
		if round == rounds/2 {
			calls.Go(func() { write("link", linkOf(customer, cookie)) })
		}
		calls.Wait()
	}

	if !porcupine.CheckOperations(lastWordModel, history) {
		t.Errorf("history is not linearizable: %v", history)
	}
}

// needsQuorum checks that a repeated signal fails without a quorum. The leader has the opt-out, but
// a newer leader may have committed a consent since.
func (s site) needsQuorum(t *testing.T) {
	banner{s.leader, t}.signal("isolated", gpc, time.Time{})
	for _, follower := range s.followers {
		follower.stop()
	}

	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	reply, err := s.leader.records.RecordSignal(ctx,
		&consentv1.RecordSignalRequest{Subject: "isolated", Signals: gpc})
	if code := status.Code(err); code != codes.Unavailable && code != codes.DeadlineExceeded {
		t.Errorf("RecordSignal() without a quorum = %v, %v, want Unavailable or DeadlineExceeded",
			reply, err)
	}
}
