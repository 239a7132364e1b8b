package cluster

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/store"
)

// randomLog generates log entries with all kinds of commands, both valid and invalid. It uses only
// state that would be available to a leader.
type randomLog struct {
	rng          *rand.Rand
	stamp        consent.Time
	ids          uint64
	terms        uint64
	proposed     []store.Command // earlier commands, for simulating retries
	restore      []store.RestoreCommand
	restoreRules version.Rules
	lateRestores []store.RestoreCommand // first chunks of past restores
}

const (
	randomLogBegins consent.Time = 1_800_000_000_000
	day             consent.Time = 24 * 60 * 60 * 1000
)

// entry returns the next log entry. newest is the store's latest timestamp, and backup supplies
// data for a restore.
func (l *randomLog) entry(newest consent.Time, backup func() []byte) []byte {
	l.stamp = max(newest, randomLogBegins) + l.stampDelta()
	var commands []store.Command
	if c := l.restoreStep(backup); c != nil {
		commands = append(commands, store.Command{Restore: c, Rules: l.restoreRules})
	}
	for range l.rng.IntN(4) {
		commands = append(commands, l.command())
	}
	l.rng.Shuffle(len(commands), func(i, j int) {
		commands[i], commands[j] = commands[j], commands[i]
	})
	return store.EncodeEntry(l.stamp, commands)
}

// stampDelta returns the offset of the next entry's timestamp from the latest timestamp. It is
// usually one second, but is sometimes negative or large enough to expire a restore, stored request
// ids or evidence.
func (l *randomLog) stampDelta() consent.Time {
	switch l.rng.IntN(50) {
	case 0, 1:
		return -5_000
	case 2, 3:
		return 7_000
	case 4:
		return 11 * 60 * 1000
	case 5:
		return 2 * 366 * day
	default:
		return 1_000
	}
}

// restoreStep returns the next step of the current restore, the first step of a new restore, or a
// delayed step from a past restore.
func (l *randomLog) restoreStep(backup func() []byte) *store.RestoreCommand {
	switch n := l.rng.IntN(30); {
	case len(l.restore) == 0 && n == 0:
		l.planRestore(backup())
	case len(l.restore) > 0 && n == 0: // abort the restore
		gone := l.restore[0].Epoch
		l.restore = nil
		return &store.RestoreCommand{Epoch: gone, Step: store.RestoreAbort}
	case len(l.restore) > 0 && n < 12: // duplicate a step
		return &l.restore[0]
	case len(l.lateRestores) > 0 && n == 12:
		return &l.lateRestores[l.rng.IntN(len(l.lateRestores))]
	}
	if len(l.restore) == 0 {
		return nil
	}
	step := l.restore[0]
	l.restore = l.restore[1:]
	return &step
}

// planRestore queues the steps of a restore. It corrupts one stream in four.
func (l *randomLog) planRestore(stream []byte) {
	if l.rng.IntN(4) == 0 {
		stream[l.rng.IntN(len(stream))] ^= 1
	}
	begin := store.RestoreCommand{Epoch: l.rng.Uint64() | 1, Replace: l.rng.IntN(8) > 0}
	l.restoreRules = [...]version.Rules{
		version.UnversionedRules, version.ImportUndoRules, version.NewestRules, version.NewestRules,
	}[l.rng.IntN(4)]
	size := len(stream)/(1+l.rng.IntN(4)) + 1
	for piece := range slices.Chunk(stream, size) {
		step := begin
		step.Piece = piece
		l.restore = append(l.restore, step)
		begin.Offset += uint64(len(piece))
	}
	l.lateRestores = append(l.lateRestores, l.restore[0])
	whole, finish := begin, begin
	whole.Step, whole.Sum = store.RestoreVerify, sha256.Sum256(stream)
	finish.Step = store.RestoreFinish
	l.restore = append(l.restore, whole, finish)
}

func (l *randomLog) command() store.Command {
	switch l.rng.IntN(18) {
	case 16:
		return l.undo()
	case 0:
		return l.write(l.id(0), 20+l.rng.IntN(30)) // an import-sized batch
	case 1, 2:
		if len(l.proposed) > 0 {
			return l.proposed[l.rng.IntN(len(l.proposed))]
		}
		return l.policy()
	case 3:
		if len(l.proposed) > 0 {
			return l.conflicting(l.proposed[l.rng.IntN(len(l.proposed))])
		}
		return l.policy()
	case 4, 5:
		return l.policy()
	case 6:
		return l.write(
			[...]backend.RequestID{{}, l.id(-20 * 60 * 1000), l.id(20 * 60 * 1000)}[l.rng.IntN(3)],
			1,
		)
	case 7:
		return store.Command{Member: &store.MemberCommand{
			ID:           fmt.Sprint("m", l.rng.IntN(4))[l.rng.IntN(2)*l.rng.IntN(2):],
			StaysLearner: l.rng.IntN(3) > 0, Removed: l.rng.IntN(4) == 0,
		}}
	case 8:
		l.terms++
		return store.Command{TermStart: &store.TermStart{
			Term: l.terms, CheckValue: [16]byte{byte(max(1, l.rng.IntN(8)-5))},
			Epoch: l.rng.Uint64(), Bound: time.Second,
		}}
	default:
		return l.write(l.id(0), 1+l.rng.IntN(3))
	}
}

// id returns a new request id whose timestamp is l.stamp+after.
func (l *randomLog) id(after consent.Time) (id backend.RequestID) {
	l.ids++
	binary.BigEndian.PutUint64(id[:], uint64(l.stamp+after)<<16|7<<12)
	binary.BigEndian.PutUint64(id[8:], 2<<62|l.ids)
	return id
}

// conflicting returns a different command that reuses c's request id.
func (l *randomLog) conflicting(c store.Command) store.Command {
	if c.Write != nil {
		return l.write(c.Write.RequestID, 1)
	}
	return l.write(c.Policy.RequestID, 1)
}

func (l *randomLog) policy() store.Command {
	document := fmt.Sprintf(
		"purposes: {newsletter: {direct_marketing: true, channels: "+
			"{email: {bases: [consent]}, phone: {bases: [consent]}}}, "+
			"campaign-%d: {bases: [consent]}}\n", l.rng.IntN(6),
	)
	if l.rng.IntN(8) == 0 {
		document = "purposes: nonsense\n"
	}
	c := store.Command{Policy: &store.PolicyCommand{
		Tenant: l.tenant(), RequestID: l.id(0), Document: []byte(document),
		ETag: [...]string{"", "", backend.ETagNone, "1-0"}[l.rng.IntN(4)],
	}}
	l.proposed = append(l.proposed, c)
	return c
}

func (l *randomLog) tenant() string {
	return [...]string{"shop", "shop", "shop", "bank"}[l.rng.IntN(4)]
}

func (l *randomLog) write(id backend.RequestID, events int) store.Command {
	w := &store.WriteCommand{Tenant: l.tenant(), RequestID: id}
	for range events {
		w.Events = append(w.Events, store.KeyedEvent{
			Key: randomKey(w.Tenant, l.rng.IntN(8)), Event: l.event(),
		})
	}
	c := store.Command{Write: w}
	if l.rng.IntN(3) == 0 {
		w.Caller, c.Rules = fmt.Sprint("caller-", l.rng.IntN(3)), version.RetractionRules
	}
	if l.rng.IntN(3) == 0 {
		w.Import, w.ImportNumber, c.Rules = true, l.importNumber(), version.ImportUndoRules
		w.Rows = make([]uint64, len(w.Events))
	}
	l.proposed = append(l.proposed, c)
	return c
}

// importNumber returns an import number. An import starts with its first write. The numbers
// increase gradually, because an undone import rejects further writes.
func (l *randomLog) importNumber() uint64 { return 1 + l.ids/50 + l.rng.Uint64N(2) }

// undo returns a command that either starts an import or undoes an import for random subjects.
func (l *randomLog) undo() store.Command {
	c := &store.ImportCommand{Tenant: l.tenant()}
	if l.rng.IntN(4) > 0 {
		c.Number = l.importNumber()
	}
	for range l.rng.IntN(8) {
		c.Subjects = append(c.Subjects, randomKey(c.Tenant, l.rng.IntN(8)))
	}
	return store.Command{Import: c, Rules: version.ImportUndoRules}
}

// randomKey returns the pseudonym of a tenant's subject.
func randomKey(tenant string, number int) store.Key {
	return store.NewPseudonymizer([16]byte{}).Of(tenant, fmt.Sprint(number))
}

// event returns a random event, which may be backdated, tied with another event's timestamp, or
// new.
func (l *randomLog) event() event.Event {
	e := event.Event{
		Kind: event.Kind(1 + l.rng.IntN(int(event.Erased))),
		Evidence: event.Evidence{
			NoticeVersion: uint32(l.rng.IntN(3)), Method: event.Method(l.rng.IntN(2)),
			Reference: "form",
		},
		Scope: event.Scope{Permissions: []string{
			[...]string{"newsletter/email", "newsletter/phone", "ads/post", "crm"}[l.rng.IntN(4)],
		}},
	}
	if l.rng.IntN(3) == 0 {
		e.Kind = event.Granted
	}
	switch l.rng.IntN(5) {
	case 0:
		e.OccurredAt = l.stamp - consent.Time(l.rng.Int64N(int64(day)))
	case 1:
		e.OccurredAt = l.stamp - consent.Time(l.rng.IntN(3)*1_000)
	case 2:
		e.OccurredAt = l.stamp + day
	}
	if e.Kind == event.Granted && l.rng.IntN(4) == 0 {
		e.Terms.ExpiresAt = l.stamp + day
	}
	return e
}

// fullRecord returns a write that fills a subject's record to capacity, and a second write that
// overflows it.
func (l *randomLog) fullRecord() []store.Command {
	full := &store.WriteCommand{Tenant: "shop", RequestID: l.id(0)}
	for batch := range 16 {
		names := make([]string, 64)
		for i := range names {
			names[i] = fmt.Sprintf("p%d/email", 64*batch+i)
		}
		for notice := range uint32(4) { // no grant subsumes another
			e := event.Event{
				Kind: event.Granted, Evidence: event.Evidence{NoticeVersion: 9 - notice},
				Scope: event.Scope{Permissions: names},
				Terms: event.Terms{ValidFrom: l.stamp, ExpiresAt: l.stamp + day},
			}
			full.Events = append(full.Events, store.KeyedEvent{
				Key: randomKey("shop", 99), Event: e,
			})
		}
	}
	more := l.write(l.id(0), 12)
	for i := range more.Write.Events {
		more.Write.Events[i].Key = randomKey("shop", 99)
		more.Write.Events[i].Event.OccurredAt = 0
	}
	return []store.Command{{Write: full}, more}
}
