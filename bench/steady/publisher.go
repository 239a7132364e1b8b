package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/store"
)

const (
	tenant = "default"

	start  consent.Time = 1_800_000_000_000
	second consent.Time = 1000
	day                 = 24 * 60 * 60 * second

	eventsPerWrite = 100
)

// policyFormat is the format string for the policy. Its arguments are expires_after and
// forget_after, in days.
const policyFormat = `purposes:
  ads:
    bases: [consent]
    direct_marketing: true
    profiling_for_marketing: true
    gpc: objection
    terminal_equipment: true
    expires_after: %[1]dd
    forget_after: %[2]dd
    channels: {web: }
  recommendations:
    bases: [consent]
    direct_marketing: false
    terminal_equipment: true
    expires_after: %[1]dd
    forget_after: %[2]dd
  measurement:
    bases: [consent]
    direct_marketing: false
    terminal_equipment: true
    expires_after: %[1]dd
    forget_after: %[2]dd
`

// publisher applies cookie banner events directly to a store, without Raft. Visitors' choices have
// the same distribution as in package population.
type publisher struct {
	store     *store.Store
	idsPerDay int
	random    *rand.Rand

	now         consent.Time
	days        int         // the number of complete days
	withdrawing []store.Key // the ids that withdraw their consent on the next day
}

// openPublisher creates a store and installs the benchmark policy. The caller must close the store.
func openPublisher(o options) (*publisher, error) {
	s, err := store.Open(store.Options{Dir: o.dir, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return nil, err
	}
	p := &publisher{
		store:     s,
		idsPerDay: o.ids / o.days,
		now:       start,
		random:    rand.New(rand.NewPCG(1, 0)),
	}

	for _, command := range []store.Command{
		{TermStart: &store.TermStart{Term: 1, Epoch: 1, Bound: 2 * time.Second}},
		{Policy: &store.PolicyCommand{
			Tenant:    tenant,
			RequestID: p.requestID(),
			Document:  fmt.Appendf(nil, policyFormat, o.days-1, o.days),
		}},
	} {
		if err := p.commit(command); err != nil {
			return nil, errors.Join(err, s.Close())
		}
	}
	return p, nil
}

// runDay writes one day's events, and then deletes expired ids. It never calls ReclaimDisk, so the
// ledger size depends only on regular compactions.
func (p *publisher) runDay(ctx context.Context) error {
	midnight := start + consent.Time(p.days)*day
	events := p.drawEvents()
	interval := day / consent.Time(len(events)+1)

	for written := range slices.Chunk(events, eventsPerWrite) {
		p.now += interval * consent.Time(len(written))
		for i := range written {
			written[i].Event.OccurredAt = p.now - second - consent.Time(p.random.IntN(1000))
			// Like the SDKs, flag a consent's time as filled in by the sender.
			written[i].Event.Stamped = written[i].Event.Kind == event.Granted
		}

		write := &store.WriteCommand{Tenant: tenant, RequestID: p.requestID(), Events: written}
		if err := p.commit(store.Command{Write: write}); err != nil {
			return err
		}
	}

	p.days++
	p.now = midnight + day
	_, err := p.store.DeleteExpired(ctx, p.commit)
	return err
}

// drawEvents generates one day's events, without timestamps. Of the new visitors, 30 % refuse, 63 %
// accept, and 7 % accept but withdraw the next day.
func (p *publisher) drawEvents() (events []store.KeyedEvent) {
	banner := event.Scope{Permissions: []string{"ads/web", "measurement", "recommendations"}}
	for _, key := range p.withdrawing {
		withdrawal := event.Event{Kind: event.Withdrawn, Scope: banner}
		events = append(events, store.KeyedEvent{Key: key, Event: withdrawal})
	}
	p.withdrawing = nil

	for range p.idsPerDay {
		key := store.Key{p.random.Uint64(), p.random.Uint64()}
		click := event.Event{
			Kind:  event.Granted,
			Scope: banner,
			Evidence: event.Evidence{
				NoticeVersion: 3,
				Method:        event.MethodBanner,
				Source:        "www",
				Reference:     fmt.Sprintf("clicks/%016x", p.random.Uint64()),
			},
		}

		switch percentile := p.random.IntN(100); {
		case percentile < 30:
			click.Kind = event.Refused
		case percentile < 37:
			p.withdrawing = append(p.withdrawing, key)
		}
		events = append(events, store.KeyedEvent{Key: key, Event: click})
	}
	return events
}

// commit applies a command as a separate entry. It implements store.Committer.
func (p *publisher) commit(command store.Command) error {
	command.Rules = version.NewestRules
	times := store.EntryTimes{Stamp: p.now, Now: p.now, DueBy: p.now}
	entry := store.EncodeClockedEntry(times, "bench-steady", []store.Command{command})

	results, err := p.store.Apply(p.store.Applied()+1, entry)
	if err != nil {
		return err
	}
	return results[0].Err
}

// requestID returns a UUIDv7 with the current time.
func (p *publisher) requestID() (id backend.RequestID) {
	binary.BigEndian.PutUint64(id[:], uint64(p.now)<<16|7<<12)
	binary.BigEndian.PutUint64(id[8:], 2<<62|p.random.Uint64()>>2)
	return id
}
