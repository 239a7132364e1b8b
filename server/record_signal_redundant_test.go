package server

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/privacysignal"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/google/uuid"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"
)

const sitePolicy = bannerPolicy + `
  newsletter: {direct_marketing: true, bases: [consent], channels: {email: }}
`

var gpc = &consentv1.Signals{Gpc: true}

// hookedNode runs a function once, before or after its next preview. RecordSignal has read the
// history by then.
type hookedNode struct {
	*cluster.Node
	before, after atomic.Pointer[func()]
}

func (n *hookedNode) Preview(ctx context.Context, w consent.Write) (consent.WriteResult, error) {
	if hook := n.before.Swap(nil); hook != nil {
		(*hook)()
	}
	result, err := n.Node.Preview(ctx, w)
	if hook := n.after.Swap(nil); hook != nil {
		(*hook)()
	}
	return result, err
}

// site is a cluster with the sitePolicy.
type site struct {
	leader    *replica
	followers []*replica
}

func optionsOf(node *cluster.Node) Options {
	return Options{State: node, Records: node, Policies: node, Cluster: node, Watching: node}
}

// serverWith returns another server in front of a replica's node.
func serverWith(t *testing.T, r *replica, o Options) banner {
	t.Helper()
	front := &replica{id: r.id, node: r.node}
	_, conn := serve(t, o)
	front.rig.connect(conn)
	return banner{front, t}
}

func sidecarOf(t *testing.T, r *replica) banner {
	t.Helper()
	o := optionsOf(r.node)
	behindSidecar(t, &o)
	return serverWith(t, r, o)
}

// index returns the leader's applied index after all acknowledged writes.
func (s site) index(t *testing.T) uint64 {
	t.Helper()
	view, err := s.leader.node.View(background(t), consent.Consistency{Full: true})
	return must[consent.View](t)(view, err).Revision.Index
}

// writes reports whether a call adds a log entry each time. One attempt without an entry is enough,
// because the leader also writes entries of its own.
func (s site) writes(t *testing.T, prepare, call func()) bool {
	t.Helper()
	for range 3 {
		prepare()
		before := s.index(t)
		call()
		if s.index(t) == before {
			return false
		}
	}
	return true
}

// denies asks the leader for a linearizable answer.
func (s site) denies(t *testing.T, subject string, also ...string) bool {
	t.Helper()
	reply := must[*consentv1.CheckResponse](t)(s.leader.permissions.Check(background(t),
		&consentv1.CheckRequest{
			Subject: subject, AlsoKnownAs: also, Permissions: []string{"ads"},
			Consistency: fullyConsistent,
		}))
	return !reply.GetResults()[0].GetAnswer().GetAllowed()
}

// newGrant returns a consent from a new form, which is dated by its arrival.
func newGrant(subject, permission string) *consentv1.Event {
	return grant(subject, permission, func(e *consentv1.Event) {
		e.OccurredAt = nil
		e.Evidence.Reference = uuid.NewString()
	})
}

func linkOf(subject, other string) *consentv1.Event {
	link := event(subject, consentv1.EventKind_EVENT_KIND_LINKED)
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

	t.Run("write no entry", s.repeatsWriteNothing)
	t.Run("write no entry for unrelated events", s.unrelatedEventsRenewNothing)
	t.Run("follow a concurrent write", s.interleavings)
	t.Run("apply to the next owner of an id", s.nextOwnerOptsOut)
	t.Run("outlast the undo of an import", s.importedOptOutLasts)
	t.Run("leave a retry its first result", s.retryGetsFirstResult)
	t.Run("wait for sidecars", s.waitsEverywhere)
	t.Run("are linearizable", s.isLinearizable)
	t.Run("need a quorum", s.needsQuorum)
}

func (s site) repeatsWriteNothing(t *testing.T) {
	var never time.Time
	click := agreedAt.Add(9 * time.Hour)
	tomorrow := time.Now().UTC().Truncate(24*time.Hour).AddDate(0, 0, 1)
	servers := map[string]banner{
		"leader":   {s.leader, t},
		"follower": {s.followers[0], t},
		"sidecar":  sidecarOf(t, s.followers[1]),
	}

	for _, tt := range []struct {
		name    string
		signals *consentv1.Signals
		at      time.Time
	}{
		{"gpc", gpc, never},
		{"do-not-sell", &consentv1.Signals{Gpp: "DBABBg~BVUAAABY.QA"}, never},
		{"refusal", stringOf(refused, agreedAt), never},
		{"new-refusal", stringOf(refused, tomorrow), never},
		{"dated-refusal", stringOf(refused, agreedAt), click},
		{"consent", stringOf(agreed, agreedAt), never},
		{"dated-consent", stringOf(agreed, agreedAt), click},
		{"consent-and-gpc", &consentv1.Signals{TcString: agreed, Gpc: true}, never},
	} {
		for name, b := range servers {
			subject := tt.name + "-" + name
			first := b.signal(subject, tt.signals, tt.at)

			var repeat *consentv1.RecordSignalResponse
			if s.writes(t, func() {}, func() { repeat = b.signal(subject, tt.signals, tt.at) }) {
				t.Errorf("%s: the repeat wrote an entry", subject)
			}

			recorded := repeat.GetRecorded()
			if len(recorded) != 1 || recorded[0].GetEffect() != consentv1.Effect_EFFECT_UNCHANGED {
				t.Errorf("%s: the repeat recorded %v", subject, recorded)
			}
			written := must[consent.Revision](t)(consent.ParseRevision(first.GetRevision()))
			token := must[consent.Revision](t)(consent.ParseRevision(repeat.GetRevision()))
			if token.Epoch != written.Epoch || token.Index < written.Index {
				t.Errorf("%s: the token %v doesn't cover the write at %v", subject, token, written)
			}
		}
	}
}

func (s site) unrelatedEventsRenewNothing(t *testing.T) {
	b := banner{s.leader, t}
	var never time.Time
	today := time.Now().UTC().Truncate(24 * time.Hour)
	must[*consentv1.PutPolicyResponse](t)(b.policies.PutPolicy(background(t),
		&consentv1.PutPolicyRequest{Tenant: "other", Document: sitePolicy}))

	ordinaryTraffic := func() {
		stranger := uuid.NewString()
		b.signal(stranger, stringOf(refused, agreedAt), never)
		b.signal(stranger, stringOf(agreed, today), time.Now())
		b.write(t, newGrant(stranger, "newsletter/email"), linkOf(stranger, stranger+"-cookie"),
			linkOf("regular", "regular-cookie"))
		b.write(t, unlinkOf(stranger), unlinkOf("regular"))

		elsewhere := events(newGrant(stranger, "ads"))
		elsewhere.Tenant = "other"
		must[*consentv1.WriteEventsResponse](t)(b.records.WriteEvents(background(t), elsewhere))
	}

	view := func() { b.signal("regular", gpc, never) }
	view()
	if s.writes(t, ordinaryTraffic, view) {
		t.Error("the repeat wrote an entry")
	}

	// The stranger may be the same person, so that consent is ended once.
	b.send(newGrant("stranger", "ads"))
	view()
	if !s.denies(t, "stranger", "regular") {
		t.Error("the opt-out is lost")
	}
	if s.writes(t, func() {}, view) {
		t.Error("the repeat after the renewal wrote an entry")
	}
}

// interleavings commits a write between the history read of a repeated signal and its response. The
// signal may take effect before that write. The next signal follows it in any case.
func (s site) interleavings(t *testing.T) {
	var never time.Time
	node := &hookedNode{Node: s.followers[0].node}
	o := optionsOf(node.Node)
	o.Records = node
	b := serverWith(t, s.followers[0], o)

	for _, tt := range []struct {
		name       string
		concurrent func(cookie, customer string) []*consentv1.Event
		mayAllow   bool
	}{
		{"consent", func(_, customer string) []*consentv1.Event {
			return []*consentv1.Event{newGrant(customer, "ads")}
		}, true},
		{"consent-and-link", func(cookie, customer string) []*consentv1.Event {
			return []*consentv1.Event{newGrant(customer, "ads"), linkOf(customer, cookie)}
		}, true},
		{"link", func(cookie, customer string) []*consentv1.Event {
			return []*consentv1.Event{linkOf(customer, cookie)}
		}, false},
		{"unlink", func(cookie, _ string) []*consentv1.Event {
			return []*consentv1.Event{unlinkOf(cookie)}
		}, false},
		{"erasure", func(cookie, _ string) []*consentv1.Event {
			return []*consentv1.Event{event(cookie, consentv1.EventKind_EVENT_KIND_ERASED)}
		}, false},
	} {
		hooks := map[string]*atomic.Pointer[func()]{"before": &node.before, "after": &node.after}
		for when, hook := range hooks {
			cookie, customer := "cookie-"+tt.name+when, "customer-"+tt.name+when
			b.signal(cookie, gpc, never)
			b.write(t, linkOf(cookie, cookie+"-device"))

			// Only a repeated signal ends this consent.
			banner{s.leader, t}.send(newGrant(customer, "ads"))
			b.signal(cookie, gpc, never)

			hook.Store(new(func() {
				request := events(tt.concurrent(cookie, customer)...)
				reply, err := s.leader.records.WriteEvents(background(t), request)
				if err != nil {
					t.Error(err)
				}
				b.decides(t, cookie, "ads", atLeast(reply.GetRevision()))
			}))
			b.signal(cookie, gpc, never)
			if hook.Load() != nil {
				t.Fatalf("%s: the repeat had no preview", cookie)
			}
			if !tt.mayAllow && !s.denies(t, customer, cookie) {
				t.Errorf("%s: the concurrent signal is lost", cookie)
			}

			b.signal(cookie, gpc, never)
			if !s.denies(t, customer, cookie) {
				t.Errorf("%s: the next signal is lost", cookie)
			}
		}
	}
}

// nextOwnerOptsOut reassigns an id. Its history still has the former owner's signal, and its record
// doesn't.
func (s site) nextOwnerOptsOut(t *testing.T) {
	b := banner{s.leader, t}
	var never time.Time
	b.send(newGrant("next-owner", "ads"))
	b.send(linkOf("tablet", "former-owner"))
	b.signal("tablet", gpc, never)

	b.send(aboutEverything("tablet", consentv1.EventKind_EVENT_KIND_INVALIDATED))
	b.send(unlinkOf("tablet"))
	if s.denies(t, "next-owner", "tablet") {
		t.Fatal("the id wasn't reassigned")
	}

	b.signal("tablet", gpc, never)
	if !s.denies(t, "next-owner", "tablet") {
		t.Error("the next owner's opt-out is lost")
	}
}

// importedOptOutLasts repeats a signal that only an import has recorded. The import is undone
// afterwards, or between the history read and the preview.
func (s site) importedOptOutLasts(t *testing.T) {
	node := &hookedNode{Node: s.leader.node}
	o := optionsOf(node.Node)
	o.Records = node
	b := serverWith(t, s.leader, o)

	for _, isConcurrent := range []bool{false, true} {
		subject := fmt.Sprint("imported-", isConcurrent)
		b.send(newGrant(subject, "ads"))
		undo := importObjections(t, s.leader.node, subject)
		if !s.denies(t, subject) {
			t.Fatal("the import has no effect")
		}

		if isConcurrent {
			node.before.Store(&undo)
		}
		b.signal(subject, gpc, time.Time{})
		if node.before.Load() != nil {
			t.Fatal("the repeat had no preview")
		}
		if !isConcurrent {
			undo()
		}

		if !s.denies(t, subject) {
			t.Errorf("%s: the undo has removed the signal", subject)
		}
	}
}

// importObjections imports the events of Global Privacy Control, and returns the import's undo.
func importObjections(t *testing.T, node *cluster.Node, subject string) (undo func()) {
	t.Helper()
	number := must[uint64](t)(node.BeginImport(background(t), defaultTenant, 0))
	write := consent.Write{
		Tenant: defaultTenant, RequestID: must[consent.RequestID](t)(node.NewRequestID()),
		Import: true, ImportNumber: number, Rows: []uint64{1, 1},
	}
	kinds := []consent.ObjectionKind{consent.ObjectionProfiling, consent.ObjectionUnclear}
	for _, kind := range kinds {
		write.Events = append(write.Events, consent.SubjectEvent{
			Subject: subject,
			Event: consent.Event{
				Kind: consent.Objected, Objection: kind, OccurredAt: consent.TimeOf(time.Now()),
				Scope:    consent.Scope{Permissions: []string{"ads"}},
				Evidence: consent.Evidence{Source: privacysignal.SourceGPC},
			},
		})
	}
	must[consent.WriteResult](t)(node.Write(background(t), write))

	return func() {
		_, _, err := node.UndoImport(background(t), defaultTenant, number, "", 10,
			func(consent.UndoneSubject) {})
		if err != nil {
			t.Error(err)
		}
	}
}

func (s site) retryGetsFirstResult(t *testing.T) {
	request := &consentv1.RecordSignalRequest{
		Subject: "retried", Signals: stringOf(agreed, agreedAt),
		OccurredAt: timestamppb.New(agreedAt.Add(9 * time.Hour)),
		RequestId:  uuid.Must(uuid.NewV7()).String(),
	}
	record := func(r *replica) *consentv1.RecordSignalResponse {
		reply, err := r.records.RecordSignal(background(t), request)
		return must[*consentv1.RecordSignalResponse](t)(reply, err)
	}

	first := record(s.leader)
	retry := record(s.followers[0])
	if retry.GetRevision() != first.GetRevision() ||
		retry.GetRecorded()[0].GetEffect() != consentv1.Effect_EFFECT_APPLIED {
		t.Errorf("the retry got %v, and the first attempt %v", retry, first)
	}
}

const shortBound = 150 * time.Millisecond

// shortBoundNode reports a short staleness bound, so that a test can wait for it.
type shortBoundNode struct{ *cluster.Node }

func (shortBoundNode) EverywhereWithin() time.Duration { return shortBound }

// waitsEverywhere repeats an opt-out that sidecars may not have yet.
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
		t.Errorf("acknowledged %v after the first signal", took)
	}
}

// lastWordModel is a register: a check allows if the last write was a consent. The input is the
// name of the operation, and the output of a check is whether it allows.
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
		default: // a link changes no check that names both ids
			return true, allows
		}
	},
}

// isLinearizable sends signals under a cookie to all replicas, while the customer consents. The two
// ids are linked half-way.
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
			t.Errorf("%s: %v", operation, err)
		}

		// Events of one millisecond have no order, so an operation lasts a whole further one.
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
		t.Errorf("no order explains %v", history)
	}
}

// needsQuorum stops the followers. The leader still has the opt-out, but can't know of a consent
// that another leader may have committed.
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
		t.Errorf("a leader without a quorum answered %v, %v", reply, err)
	}
}
