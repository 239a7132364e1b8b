package server

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"hash/fnv"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/server/internal/rpcerror"
)

// memoryBackend implements State, Records and Policies in memory. It uses package rules to fold
// events, and is guarded by a single mutex.
type memoryBackend struct {
	mu       sync.Mutex
	epoch    uint64
	index    uint64
	stamp    consent.Time
	tenants  map[string]*policy.Tenant
	subjects map[memoryKey]*memorySubject
	policies map[string][]backend.PolicyVersion
	results  map[backend.RequestID]backend.WriteResult

	changes       []memoryChange // in index order
	tenantChanges []memoryTenantChange
	forgottenUpTo uint64          // changes up to this index were discarded
	overrunUpTo   uint64          // a connected reader at or below this index has been overrun
	waiters       []chan struct{} // closed at the next change

	bound     time.Duration
	freshAsOf func() time.Time
	clocks    *backend.Clocks
	views     []consent.Consistency
	writes    []int // number of events in each write
	fail      func(call string) error

	lastCaller atomic.Value // caller name of the last write
	// onlyDenials, if set, is returned for any write that contains a non-blocking event.
	onlyDenials atomic.Pointer[error]

	undone []backend.UndoneSubject // the result of UndoImport
}

type memoryKey struct{ tenant, subject string }

type memorySubject struct {
	record  rules.Record
	history []backend.RecordedEvent
	linked  []string // ids whose opt-outs apply to the subject
}

const memoryEpoch = 7

func newMemory() *memoryBackend {
	return &memoryBackend{
		tenants: map[string]*policy.Tenant{}, subjects: map[memoryKey]*memorySubject{},
		policies: map[string][]backend.PolicyVersion{},
		results:  map[backend.RequestID]backend.WriteResult{},
		epoch:    memoryEpoch, bound: time.Hour, freshAsOf: time.Now,
		fail: func(string) error { return nil },
	}
}

func (m *memoryBackend) injectedError(call string) error {
	m.mu.Lock()
	fail := m.fail
	m.mu.Unlock()
	return fail(call)
}

func (m *memoryBackend) failWith(f func(call string) error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.fail = f
}

func (m *memoryBackend) View(ctx context.Context, c consent.Consistency) (backend.View, error) {
	if err := m.injectedError("View"); err != nil {
		return backend.View{}, err
	}
	if err := ctx.Err(); err != nil {
		return backend.View{}, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.views = append(m.views, c)
	if c.AtLeast.Epoch != 0 && c.AtLeast.Epoch != m.epoch {
		return backend.View{}, consent.ErrEpoch
	}
	if c.AtLeast.Index > m.index {
		return backend.View{}, consent.ErrStale
	}
	tenants := make(map[string]*policy.Tenant, len(m.tenants))
	for name, t := range m.tenants {
		tenants[name] = t
	}
	head := &backend.Head{
		Revision: consent.Revision{Epoch: m.epoch, Index: m.index}, Stamp: m.stamp,
		Tenants: tenants,
	}
	return backend.View{Head: head, FreshAsOf: m.freshAsOf(), Bound: m.bound, Clocks: m.clocks}, nil
}

func (m *memoryBackend) Record(
	_ context.Context, t *policy.Tenant, subject string, _ *rules.Buffer,
) (rules.Record, error) {
	if err := m.injectedError("Record"); err != nil {
		return nil, err
	}
	_, served := m.records(t, subject)
	return served, nil
}

func (m *memoryBackend) OwnRecord(
	_ context.Context, t *policy.Tenant, subject string,
) (own, served rules.Record, err error) {
	if err := m.injectedError("OwnRecord"); err != nil {
		return nil, nil, err
	}
	own, served = m.records(t, subject)
	return own, served, nil
}

func (m *memoryBackend) records(t *policy.Tenant, subject string) (own, served rules.Record) {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.subjects[memoryKey{t.Name, subject}]
	if s == nil {
		return nil, nil
	}
	served = s.record
	for _, id := range s.linked {
		if other := m.subjects[memoryKey{t.Name, id}]; other != nil {
			served = served.WithDenialsOf(other.record, t)
		}
	}
	return s.record, served
}

func (m *memoryBackend) tenant(name string) *policy.Tenant {
	if t := m.tenants[name]; t != nil {
		return t
	}
	return &policy.Tenant{Name: name, Number: uint32(len(m.tenants) + 1)}
}

func (m *memoryBackend) advance() {
	m.index++
	for _, moved := range m.waiters {
		close(moved)
	}
	m.waiters = nil
	m.stamp = max(m.stamp+1, consent.TimeOf(time.Now()))
}

func (m *memoryBackend) Write(ctx context.Context, w backend.Write) (backend.WriteResult, error) {
	if err := m.injectedError("Write"); err != nil {
		return backend.WriteResult{}, err
	}
	allows := func(e event.SubjectEvent) bool { return !e.Event.IsDenial() }
	if refusal := m.onlyDenials.Load(); refusal != nil && slices.ContainsFunc(w.Events, allows) {
		return backend.WriteResult{}, fmt.Errorf("%w (on n1)", *refusal)
	}
	m.lastCaller.Store(backend.CallerOf(ctx))
	if err := ctx.Err(); err != nil {
		return backend.WriteResult{}, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if result, ok := m.results[w.RequestID]; ok {
		return result, nil
	}
	m.advance()
	m.writes = append(m.writes, len(w.Events))
	t := *m.tenant(w.Tenant)
	result := backend.WriteResult{
		Revision: consent.Revision{Epoch: m.epoch, Index: m.index}, Stamp: m.stamp,
	}
	for i, e := range w.Events {
		key := memoryKey{w.Tenant, e.Subject}
		next, effect := m.fold(&t, m.subjects[key], e.Event, uint32(i))
		next.linked = append(next.linked, e.Linked...)
		for i := range next.history {
			if h := &next.history[i]; h.Index == m.index {
				h.Caller = backend.CallerOf(ctx)
			}
		}
		m.subjects[key] = next
		m.addChange(t.Number, key)
		result.Effects = append(result.Effects, effect)
	}
	if m.tenants[w.Tenant] == nil {
		m.tenantChanges = append(m.tenantChanges, memoryTenantChange{m.index, &t})
	}
	m.tenants[w.Tenant] = &t
	m.results[w.RequestID] = result
	return result, nil
}

func (m *memoryBackend) fold(
	t *policy.Tenant, s *memorySubject, e event.Event, ordinal uint32,
) (*memorySubject, event.Effect) {
	if s == nil {
		s = &memorySubject{}
	}
	e = e.Clamped(m.stamp)
	names, err := t.Names.AddScope(e.Scope)
	if err != nil {
		panic(err)
	}
	t.Names = names
	c := rules.FoldContext{Tenant: t.Number, Names: names, Index: m.index}
	var history []event.Event
	for _, h := range s.history {
		history = append(history, h.Event)
	}
	record, effect, keep := rules.FoldLate(s.record, history, e, c)
	next := &memorySubject{record: record, history: slices.Clone(s.history), linked: s.linked}
	if keep {
		next.history = append(next.history, backend.RecordedEvent{
			Event: e, Stamp: m.stamp, Index: m.index, Ordinal: ordinal,
		})
		slices.SortStableFunc(next.history, func(a, b backend.RecordedEvent) int {
			return cmp.Or(cmp.Compare(a.Event.OccurredAt, b.Event.OccurredAt),
				cmp.Compare(a.Index, b.Index), cmp.Compare(a.Ordinal, b.Ordinal))
		})
	}
	return next, effect
}

func (m *memoryBackend) Preview(_ context.Context, w backend.Write) (backend.WriteResult, error) {
	if err := m.injectedError("Preview"); err != nil {
		return backend.WriteResult{}, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	t := *m.tenant(w.Tenant)
	m.stamp = max(m.stamp, consent.TimeOf(time.Now()))
	result := backend.WriteResult{
		Revision: consent.Revision{Epoch: m.epoch, Index: m.index}, Stamp: m.stamp,
	}
	for i, e := range w.Events {
		before := m.subjects[memoryKey{w.Tenant, e.Subject}]
		next, effect := m.fold(&t, before, e.Event, uint32(i))
		result.Effects = append(result.Effects, effect)
		change := backend.RecordChange{Subject: e.Subject, After: next.record}
		if before != nil {
			change.Before = before.record
		}
		result.Records = append(result.Records, change)
	}
	return result, nil
}

func (m *memoryBackend) Pseudonym(t *policy.Tenant, subject string) event.Pseudonym {
	return pseudonymOf(memoryKey{t.Name, subject})
}

func (m *memoryBackend) History(
	_ context.Context, t *policy.Tenant, subject string, page backend.HistoryPage,
) (
	events []backend.RecordedEvent, more bool, err error,
) {
	if err := m.injectedError("History"); err != nil {
		return nil, false, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.subjects[memoryKey{t.Name, subject}]
	if s == nil {
		return nil, false, nil
	}
	for _, e := range s.history {
		after := cmp.Or(cmp.Compare(e.Event.OccurredAt, page.AfterTime),
			cmp.Compare(e.Index, page.AfterIndex), cmp.Compare(e.Ordinal, page.AfterOrdinal))
		if page.AfterTime != 0 && after <= 0 || page.Kind != 0 && e.Event.Kind != page.Kind {
			continue
		}
		if len(events) == page.Limit {
			return events, true, nil
		}
		events = append(events, e)
	}
	return events, false, nil
}

func (m *memoryBackend) EachRecord(
	ctx context.Context, t *policy.Tenant, f func(rules.Record) error,
) error {
	if err := m.injectedError("EachRecord"); err != nil {
		return err
	}
	m.mu.Lock()
	var records []rules.Record
	for key, s := range m.subjects {
		if key.tenant == t.Name {
			records = append(records, s.record)
		}
	}
	m.mu.Unlock()
	for _, r := range records {
		if err := f(r); err != nil {
			return err
		}
	}
	return ctx.Err()
}

func (m *memoryBackend) EachChangedRecord(
	ctx context.Context, t *policy.Tenant, _ consent.Revision, f func(rules.Record) error,
) error {
	return m.EachRecord(ctx, t, f)
}

func (m *memoryBackend) SampleRecords(
	ctx context.Context, t *policy.Tenant, _ func() bool, f func(rules.Record) error,
) (float64, error) {
	return 1, m.EachRecord(ctx, t, f)
}

// PersonEvents returns all of the subject's own events, and none of its linked ids.
func (m *memoryBackend) PersonEvents(
	ctx context.Context, t *policy.Tenant, subject string, _ func() func(*event.Event) bool,
) (backend.PersonEvents, error) {
	events, _, err := m.History(ctx, t, subject, backend.HistoryPage{Limit: math.MaxInt})
	own, _ := m.records(t, subject)
	return backend.PersonEvents{
		IDs:         [][]backend.RecordedEvent{events},
		LacksLinked: own.HasLinks(),
	}, err
}

// PastRecord treats every history as too long, so explanations list no events.
func (*memoryBackend) PastRecord(
	context.Context, *policy.Tenant, string, consent.Time,
) (backend.PastRecord, error) {
	return backend.PastRecord{}, consent.ErrLongHistory
}

func (*memoryBackend) PastTenant(context.Context, string, consent.Time) (*policy.Tenant, error) {
	return nil, rpcerror.ErrUnimplemented
}

func (*memoryBackend) LinkedRecords(
	context.Context, *policy.Tenant, string, consent.Time,
) (map[event.Pseudonym]rules.Record, error) {
	return nil, nil
}

func (m *memoryBackend) ClusterBound() time.Duration     { return m.bound }
func (m *memoryBackend) EverywhereWithin() time.Duration { return m.bound }
func (*memoryBackend) LostWrites() error                 { return nil }
func (*memoryBackend) Migrating() error                  { return nil }

func (*memoryBackend) CheckPolicy(string, *policy.Policy, []byte) error { return nil }

func (m *memoryBackend) PutPolicy(
	_ context.Context, p backend.PolicyPut,
) (backend.PolicyVersion, bool, error) {
	if err := m.injectedError("PutPolicy"); err != nil {
		return backend.PolicyVersion{}, false, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	versions := m.policies[p.Tenant]
	var newest backend.PolicyVersion
	if n := len(versions); n > 0 {
		newest = versions[n-1]
	}
	if p.ETag != "" && p.ETag != cmp.Or(newest.ETag, backend.ETagNone) {
		return backend.PolicyVersion{}, false, consent.ErrETag
	}
	if newest.Version > 0 && bytes.Equal(newest.Document, p.Document) {
		return newest, false, nil
	}
	m.advance()
	number := newest.Version + 1
	t := *m.tenant(p.Tenant)
	parsed, err := rules.ParsePolicy(p.Document)
	if err != nil {
		return backend.PolicyVersion{}, false, err
	}
	if t.Policy, t.Names, err = parsed.Bind(number, t.Names); err != nil {
		return backend.PolicyVersion{}, false, err
	}
	m.tenants[p.Tenant] = &t
	m.tenantChanges = append(m.tenantChanges, memoryTenantChange{m.index, &t})
	v := backend.PolicyVersion{
		Version: number, ETag: fmt.Sprintf("etag-%d", number), Document: p.Document,
		PutAt: m.stamp, Rules: version.NewestRules, Note: p.Note,
		Revision: consent.Revision{Epoch: m.epoch, Index: m.index},
	}
	m.policies[p.Tenant] = append(versions, v)
	return v, true, nil
}

func (m *memoryBackend) Policy(
	_ context.Context, tenant string, number int64,
) (backend.PolicyVersion, error) {
	if err := m.injectedError("Policy"); err != nil {
		return backend.PolicyVersion{}, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	versions := m.policies[tenant]
	switch {
	case len(versions) == 0:
		return backend.PolicyVersion{}, consent.ErrUnknownTenant
	case number == 0:
		return versions[len(versions)-1], nil
	case number > int64(len(versions)):
		return backend.PolicyVersion{}, consent.ErrUnknownVersion
	}
	return versions[number-1], nil
}

func (m *memoryBackend) PolicyVersions(
	_ context.Context, tenant string, before int64, limit int,
) ([]backend.PolicyVersion, error) {
	if err := m.injectedError("PolicyVersions"); err != nil {
		return nil, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	var list []backend.PolicyVersion
	for _, v := range slices.Backward(m.policies[tenant]) {
		if (before == 0 || v.Version < before) && len(list) < limit {
			v.Document = nil
			list = append(list, v)
		}
	}
	return list, nil
}

func (m *memoryBackend) writeSizes() []int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.writes)
}

// put stores a policy directly, bypassing the server.
func (m *memoryBackend) put(tb testing.TB, tenant, document string) {
	tb.Helper()
	if _, _, err := m.PutPolicy(context.Background(), backend.PolicyPut{
		Tenant: tenant, Document: []byte(document),
	}); err != nil {
		tb.Fatal(err)
	}
}

// use replaces the history of a subject in the default tenant with the given number of Used events.
func (m *memoryBackend) use(t *testing.T, subject, permission string, times int) {
	t.Helper()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.advance()
	s := &memorySubject{}
	var events []event.Event
	for i := range times {
		e := event.Event{
			Kind: event.Used, OccurredAt: m.stamp - consent.Time(times-i)*1000,
			Scope: event.Scope{Permissions: []string{permission}},
		}
		events = append(events, e)
		s.history = append(s.history, backend.RecordedEvent{
			Event: e, Stamp: m.stamp, Index: m.index, Ordinal: uint32(i),
		})
	}
	tenant := m.tenants[defaultTenant]
	s.record = rules.FoldHistory(events, rules.FoldContext{
		Tenant: tenant.Number, Names: tenant.Names, Index: m.index,
	})
	m.subjects[memoryKey{defaultTenant, subject}] = s
}

// memoryChange records a change to a subject. memoryTenantChange records a new tenant or a policy
// change.
type memoryChange struct {
	index   uint64
	subject backend.ChangedSubject
}

type memoryTenantChange struct {
	index  uint64
	tenant *policy.Tenant
}

func pseudonymOf(key memoryKey) event.Pseudonym {
	h := fnv.New64a()
	h.Write([]byte(key.tenant + "\x00" + key.subject))
	return event.Pseudonym{h.Sum64(), 0}
}

func bucketOf(key memoryKey) uint32 { return pseudonymOf(key).Bucket() }

func (m *memoryBackend) addChange(tenant uint32, key memoryKey) {
	m.changes = append(m.changes, memoryChange{
		m.index, backend.ChangedSubject{Tenant: tenant, Bucket: bucketOf(key)},
	})
}

func (m *memoryBackend) Changes(
	after consent.Revision, most int, space []backend.ChangedSubject,
) (backend.Changes, error) {
	if err := m.injectedError("Changes"); err != nil {
		return backend.Changes{}, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	now := backend.Changes{
		To: consent.Revision{Epoch: m.epoch, Index: m.index}, Subjects: space[:0],
	}
	switch {
	case after == consent.Revision{}:
		for _, t := range m.tenants {
			now.Tenants = append(now.Tenants, t)
		}
		slices.SortFunc(now.Tenants, func(a, b *policy.Tenant) int {
			return strings.Compare(a.Name, b.Name)
		})
		return now, nil
	case after.Epoch != m.epoch:
		return backend.Changes{}, consent.ErrEpoch
	case after.Index < m.forgottenUpTo:
		return backend.Changes{}, consent.ErrPositionGone
	case after.Index < m.overrunUpTo:
		return backend.Changes{}, consent.ErrOverrun
	case after.Index >= m.index:
		return backend.Changes{To: after}, nil
	}
	for _, t := range m.changes {
		if t.index <= after.Index {
			continue
		}
		if len(now.Subjects) >= most && t.index != now.To.Index {
			break
		}
		now.Subjects = append(now.Subjects, t.subject)
		if len(now.Subjects) >= most {
			now.To.Index = t.index
		}
	}
	for _, n := range m.tenantChanges {
		if n.index > after.Index && n.index <= now.To.Index {
			now.Tenants = slices.DeleteFunc(now.Tenants, func(t *policy.Tenant) bool {
				return t.Name == n.tenant.Name
			})
			now.Tenants = append(now.Tenants, n.tenant)
		}
	}
	return now, nil
}

func (*memoryBackend) EntryID(uint64) uint64 { return 0 }

func (m *memoryBackend) ChangedAfter(index uint64) (reached <-chan struct{}, leave func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	moved := make(chan struct{})
	if m.index > index {
		close(moved)
	} else {
		m.waiters = append(m.waiters, moved)
	}
	return moved, func() {}
}

func (m *memoryBackend) Fill(
	ctx context.Context, tenant, subject string, atLeast consent.Revision,
) (backend.FillResult, error) {
	if err := m.injectedError("Fill"); err != nil {
		return backend.FillResult{}, err
	}
	if _, err := m.View(ctx, consent.Consistency{AtLeast: atLeast}); err != nil {
		return backend.FillResult{}, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.tenants[tenant] == nil {
		return backend.FillResult{}, consent.ErrUnknownTenant
	}
	key := memoryKey{tenant, subject}
	filled := backend.FillResult{
		Revision: consent.Revision{Epoch: m.epoch, Index: m.index}, Bucket: bucketOf(key),
	}
	if s := m.subjects[key]; s != nil {
		filled.Record = s.record.ForDecisions(nil)
	}
	return filled, nil
}
