// Package memgate implements memory-based admission control. The leader consults it before
// proposing a write, so applying the log stays deterministic.
//
// Every member holds all records, and must exit if it can't store one. Writes that add data are
// therefore rejected once any member, including a learner, is down to its memory reserve
// (memlimit.Reserve).
//
// Blocking events may use the reserve. They are rejected only when a quorum of the voters is about
// to run out of memory, which would stop all checks and might prevent restarts. If only a minority
// runs out, those replicas exit, and the quorum still stores the opt-out.
//
// # Estimating usage between reports
//
// A member's last report understates its usage: the report is up to a second old, the member may be
// lagging or restarting, and an import may be adding records. Records take the same amount of
// memory on every member, so the gate adds the growth of the leader's records since the member's
// applied index.
//
// Measurements don't include writes that are admitted but not yet applied. Each bulk write
// therefore reserves a pessimistic estimate while in flight, and further bulk writes wait once the
// reservations exceed the available memory. Near the limit, an import runs one batch at a time.
package memgate

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/lib/memlimit"
)

const (
	// Writes resume only once an extra 1/resumeShare of the reserve is free. This hysteresis keeps
	// measurement noise from toggling them.
	resumeShare = 4
	// Blocking events may use all but 1/floorShare of the memory reserve.
	floorShare = 3

	// silentAfter is the report age after which a member no longer counts toward a quorum.
	silentAfter = 5 * time.Second
	// forgetAfter is the age after which a report is ignored. It is long enough to protect a
	// restarting member, but keeps a dead member from blocking writes forever.
	forgetAfter = 5 * time.Minute

	// bulkEvents is the minimum size, in events, of a write that reserves memory while in flight.
	bulkEvents = 16
	// eventCharge is the memory reserved per event. It assumes a new record under a very large
	// policy, which is about 100 times the typical size.
	eventCharge = 16 << 10
)

// ErrBusy is returned when a bulk write must wait for the writes in flight. It is retryable.
var ErrBusy = errors.New("memory is nearly full, and other large writes are in progress")

// Usage is a member's reported memory usage.
type Usage struct {
	Used, Limit int64  // in bytes; Limit is 0 if unknown
	Applied     uint64 // the index up to which the member had applied the log
}

// Records is the in-memory size of this replica's records at a revision.
type Records struct {
	Bytes int64
	At    consent.Revision
}

// Write describes a write for admission control.
type Write struct {
	Events       int
	OnlyBlocking bool // the write has only blocking events and attributes
}

// Gate admits or rejects writes. The zero value admits all writes until Update sets the members.
// Its methods are safe for concurrent use.
type Gate struct {
	verdict  atomic.Pointer[verdict] // nil if a report has arrived since the last evaluation
	inflight atomic.Int64            // bytes reserved by bulk writes in flight

	mu      sync.Mutex
	voters  map[string]bool // all members by id; false for learners
	reports map[string]report
	growth  growth
	// exhaustedAt is the size of the records when the quorum ran out of memory for blocking events.
	// It is nil while memory is available.
	exhaustedAt *int64
}

// report is a member's latest reported memory usage.
type report struct {
	Usage
	received time.Time
	isFull   bool // set when free memory drops to the reserve; cleared when writes resume
}

// verdict caches the result of evaluate. It is valid until the size of the records changes.
type verdict struct {
	recordBytes    int64
	data, blocking allowance
}

// allowance is the memory available to one class of writes.
type allowance struct {
	room      int64  // available bytes
	rejection string // error message with advice; empty while writes are admitted
}

// Observe records a member's report.
func (g *Gate) Observe(id string, usage Usage) {
	g.mu.Lock()
	defer g.mu.Unlock()

	if g.reports == nil {
		g.reports = map[string]report{}
	}
	g.reports[id] = report{Usage: usage, received: time.Now(), isFull: g.reports[id].isFull}
	g.verdict.Store(nil)
}

// Update sets the members, and returns the current rejection messages for ordinary writes and for
// blocking events. An empty message means that those writes are admitted. voters maps each member
// id to whether it is a voter. Update must be called regularly to expire old reports.
func (g *Gate) Update(voters map[string]bool, records Records) (data, blocking string) {
	g.mu.Lock()
	defer g.mu.Unlock()

	g.voters = voters
	maps.DeleteFunc(g.reports, func(id string, r report) bool {
		_, isMember := voters[id]
		return !isMember || time.Since(r.received) > forgetAfter
	})

	current := g.evaluate(records)
	return current.data.rejection, current.blocking.rejection
}

// Admit decides whether a write may be proposed, and returns ErrBusy or consent.ErrStorageFull if
// not. If release isn't nil, it must be called once the write is applied or dropped.
func (g *Gate) Admit(write Write, records Records) (release func(), err error) {
	current := g.verdict.Load()
	if current == nil || current.recordBytes != records.Bytes {
		g.mu.Lock()
		current = g.evaluate(records)
		g.mu.Unlock()
	}

	allowed := current.data
	if write.OnlyBlocking {
		allowed = current.blocking
	}
	if allowed.rejection != "" {
		return nil, current.rejectionError()
	}
	if write.Events < bulkEvents {
		return nil, nil
	}

	// Count only the other writes' reservations, so that even a very large write is eventually
	// admitted.
	charge := int64(write.Events) * eventCharge
	if others := g.inflight.Add(charge) - charge; others > max(allowed.room, 0) {
		g.inflight.Add(-charge)
		return nil, ErrBusy
	}
	return func() { g.inflight.Add(-charge) }, nil
}

// rejectionError returns the error for a rejected write. It wraps consent.ErrStorageFull, so that
// servers and clients of every release handle it like a full disk.
func (v *verdict) rejectionError() error {
	text := v.data.rejection + ". Until then only blocking events such as withdrawals are written"
	if v.blocking.rejection != "" {
		text = v.blocking.rejection + ". Until then nothing is written"
	}
	return apierrors.WithText(consent.ErrStorageFull, text)
}

// projection is a member's estimated memory usage once it has caught up with this replica.
type projection struct {
	id          string
	used, limit int64
	silence     time.Duration // the age of the report
}

// roomAbove returns how many bytes the member can add while keeping headroom bytes free.
func (p projection) roomAbove(headroom int64) int64 {
	if p.limit <= 0 {
		return math.MaxInt64
	}
	return p.limit - p.used - headroom
}

func (p projection) reserve() int64 { return memlimit.Reserve(p.limit) }

func (p projection) blockingRoom() int64 { return p.roomAbove(p.reserve() / floorShare) }

// evaluate computes and publishes the verdict. The caller holds g.mu.
func (g *Gate) evaluate(records Records) *verdict {
	g.growth.add(records)

	var members []projection
	for _, id := range slices.Sorted(maps.Keys(g.voters)) {
		// Skip members that are still receiving their first snapshot, because it is unknown how
		// many records their usage includes.
		if r, hasReported := g.reports[id]; hasReported && r.Applied > 0 {
			members = append(members, projection{
				id:      id,
				used:    r.Used + g.growth.since(r.Applied),
				limit:   r.Limit,
				silence: time.Since(r.received),
			})
		}
	}

	current := &verdict{
		recordBytes: records.Bytes,
		data:        g.allowData(members),
		blocking:    g.allowBlocking(members, records.Bytes),
	}
	g.verdict.Store(current)
	return current
}

// allowData returns the memory available to ordinary writes, which is limited by the fullest
// member. It also updates each report's isFull flag.
func (g *Gate) allowData(members []projection) allowance {
	least := allowance{room: math.MaxInt64}
	for _, m := range members {
		r := g.reports[m.id]
		resumeAt := m.reserve() + m.reserve()/resumeShare
		room := m.roomAbove(m.reserve())
		if r.isFull && m.roomAbove(resumeAt) <= 0 {
			room = m.roomAbove(resumeAt)
		}
		r.isFull = room <= 0
		g.reports[m.id] = r

		if room >= least.room {
			continue
		}
		least.room = room
		if r.isFull {
			least.rejection = m.describeFull(m.limit - resumeAt)
		}
	}
	return least
}

// describeFull returns the error message and advice for a member that is nearly out of memory.
func (p projection) describeFull(resumeBelow int64) string {
	cause := fmt.Sprintf("the memory of replica %s is nearly full: the records and the process "+
		"need %s of %s, and writes resume below %s",
		p.id, mebibytes(p.used), mebibytes(p.limit), mebibytes(resumeBelow))
	if p.silence <= silentAfter {
		return cause + ". Raise its memory limit"
	}
	return fmt.Sprintf("%s. It hasn't answered for %s, and is ignored after %s. Start it with "+
		"more memory, or run 'consentd cluster remove %s'",
		cause, p.silence.Round(time.Second), forgetAfter, p.id)
}

// allowBlocking returns the memory available to blocking events, which only need to fit on a quorum
// of the voters.
func (g *Gate) allowBlocking(members []projection, recordBytes int64) allowance {
	weakest := g.weakestOfQuorum(members)
	room := weakest.blockingRoom()
	if room > 0 {
		g.exhaustedAt = nil
		return allowance{room: room}
	}

	// The memory shortage may be due to a request burst or another process, which rejecting
	// opt-outs wouldn't fix. Keep accepting opt-outs until the records outgrow the size that they
	// had when the shortage began.
	if g.exhaustedAt == nil {
		g.exhaustedAt = &recordBytes
	}
	if recordBytes <= *g.exhaustedAt {
		return allowance{room: room}
	}

	return allowance{
		room: room,
		rejection: fmt.Sprintf("too few voters have memory left, even "+
			"for blocking events: replica %s needs %s of %s, and blocking events resume below %s. "+
			"Raise the memory limit of the replicas", weakest.id, mebibytes(weakest.used),
			mebibytes(weakest.limit), mebibytes(weakest.used+room)),
	}
}

// weakestOfQuorum ranks the responding voters by free memory, highest first, and returns the last
// one needed for a quorum. If none is responding, it returns the zero value, meaning no limit.
func (g *Gate) weakestOfQuorum(members []projection) projection {
	answering := slices.DeleteFunc(slices.Clone(members), func(m projection) bool {
		return !g.voters[m.id] || m.silence > silentAfter
	})
	if len(answering) == 0 {
		return projection{}
	}
	slices.SortStableFunc(answering, func(a, b projection) int {
		return cmp.Compare(b.blockingRoom(), a.blockingRoom())
	})

	voters := 0
	for _, isVoter := range g.voters {
		if isVoter {
			voters++
		}
	}
	quorum := voters/2 + 1
	return answering[min(quorum, len(answering))-1]
}

func mebibytes(bytes int64) string { return fmt.Sprintf("%d MiB", bytes>>20) }

// growth records the size of the records at each index where it increased. Records grow in chunks
// of megabytes, so the list stays short.
type growth []Records

// add appends a measurement of the records' size.
func (g *growth) add(current Records) {
	if len(*g) == 0 {
		*g = growth{current}
		return
	}

	switch last := (*g)[len(*g)-1]; {
	case current.At.Epoch == last.At.Epoch && current.At.Index < last.At.Index:
		// A concurrent caller has already added a newer measurement.
	case current.At.Epoch != last.At.Epoch, current.Bytes < last.Bytes:
		// A restore or snapshot has replaced the records, so start over. Members build the new
		// records before switching, so their reported usage already includes them.
		*g = growth{current}
	case current.Bytes > last.Bytes:
		*g = append(*g, current)
	}
}

// since returns the known growth of the records since index, in bytes.
func (g growth) since(index uint64) int64 {
	then := len(g) - 1
	for then > 0 && g[then].At.Index > index {
		then--
	}
	return g[len(g)-1].Bytes - g[then].Bytes
}
