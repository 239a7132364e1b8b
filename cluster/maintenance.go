package cluster

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"slices"
	"time"

	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/store"
	"google.golang.org/protobuf/types/known/timestamppb"
)

const retentionInterval, studyInterval = 5 * time.Second, 250 * time.Millisecond

// removeDue removes evidence after its retention period, and the erased events of long histories,
// if this replica leads. Each log entry removes a bounded number of them. So removeDue proposes
// entries without commands until nothing is due any more, or the context ends. nextDue returns
// when the next event is due.
func (n *Node) removeDue(ctx context.Context, nextDue func() consent.Time) {
	for n.leads() && ctx.Err() == nil {
		at, err := n.entryClock.Peek()
		if err != nil || nextDue() > at.DueBy || n.proposeEmpty() != nil {
			return // after an error, the next leader does the same
		}
	}
}

// proposeEmpty proposes an entry without commands, and waits until it is applied.
func (n *Node) proposeEmpty() error {
	at, err := n.entryClock.Next()
	if err != nil {
		return err
	}
	_, err = waitResults(n.transfer.Apply(at.Encode(nil)), 0)
	return err
}

// appliedInterval is the time after which a replica stores that its last entry was applied.
const appliedInterval = time.Second

// probeDisks has all disks store an entry without commands if this replica leads, unless the last
// such entry still waits for a disk. It doesn't wait for the entry.
func (n *Node) probeDisks() {
	if !n.leads() || !n.probing.CompareAndSwap(false, true) {
		return
	}
	n.workers.Go(func() {
		defer n.probing.Store(false)
		if err := n.proposeEmpty(); err != nil {
			n.log.Debug("failed to write an empty entry", "error", err)
		}
	})
}

const (
	refoldInterval = 5 * time.Second
	// refoldBatchSize limits the subjects of a command, since applying it reads their histories.
	refoldBatchSize = 64
)

// refold rebuilds the records that older rules folded, once every member knows the newest ones.
// Only the leader does this. An error ends it: the next call, or the next leader, starts again.
func (n *Node) refold(ctx context.Context) {
	if !n.leads() || !n.store.MayNeedRefold() || n.rules.allow(consent.NewestRules) != nil {
		return
	}
	began, count := time.Now(), 0
	for after, more := (*store.Key)(nil), true; more && n.leads(); more = after != nil {
		subjects, next, err := n.store.SubjectsToRefold(after, refoldBatchSize)
		if err != nil || ctx.Err() != nil {
			return
		}
		after = next
		if len(subjects) == 0 {
			continue
		}
		if _, err := n.commit(ctx, store.Command{
			Refold: &store.RefoldCommand{Subjects: subjects}, Rules: consent.NewestRules,
		}); err != nil {
			n.log.Info("failed to upgrade records of an older version, retrying", "error", err)
			return
		}
		count += len(subjects)
	}
	if count > 0 {
		n.log.Info("upgraded records of an older version",
			"subjects", count, "took", time.Since(began).Round(time.Millisecond))
	}
}

const (
	// erasuresPerCommand limits the subjects that one command erases, because applying it reads
	// their histories.
	erasuresPerCommand = 64
	// erasuresPerCall limits the subjects that one call of RemoveTenant erases.
	erasuresPerCall = 1024
)

// RemoveTenant erases a page of a tenant's subjects, or with ValidateOnly counts the tenant's data.
// Erasures are ordinary events, so that replicas of any version apply them, and an interrupted
// removal can start again. Blocking events stay, as does the evidence that the law requires for a
// time. The tenant's policy stays too, because both are evaluated with it.
func (n *Node) RemoveTenant(
	ctx context.Context, r *consentv1.RemoveTenantRequest,
) (*consentv1.RemoveTenantResponse, error) {
	// The pages have to include all writes acknowledged before the call.
	if _, err := n.View(ctx, consent.Consistency{Full: true}); err != nil {
		return nil, err
	}
	if r.GetValidateOnly() {
		h, err := n.store.TenantStats(ctx, r.GetTenant())
		if err != nil {
			return nil, err
		}
		reply := &consentv1.RemoveTenantResponse{
			Subjects: uint64(h.Subjects), Events: uint64(h.Events), Denials: uint64(h.Denials),
			Evidence: uint64(h.Evidence),
		}
		if h.EvidenceUntil != 0 {
			reply.EvidenceUntil = timestamppb.New(h.EvidenceUntil.Std())
		}
		return reply, nil
	}
	after, err := parsePageToken(r.GetPageToken())
	if err != nil {
		return nil, err
	}
	subjects, next, err := n.store.UnerasedSubjects(r.GetTenant(), after, erasuresPerCall)
	if err != nil {
		return nil, err
	}
	for some := range slices.Chunk(subjects, erasuresPerCommand) {
		id, err := n.NewRequestID()
		if err != nil {
			return nil, err
		}
		w := &store.WriteCommand{
			Tenant: r.GetTenant(), RequestID: id, Events: make([]store.KeyedEvent, len(some)),
		}
		for i, subject := range some {
			w.Events[i] = store.KeyedEvent{Key: subject, Event: consent.Event{Kind: consent.Erased}}
		}
		if _, err := n.commit(ctx, store.Command{Write: w}); err != nil {
			return nil, err
		}
	}
	return &consentv1.RemoveTenantResponse{
		Subjects: uint64(len(subjects)), NextPageToken: formatPageToken(next),
	}, nil
}

// A page token is the pseudonym of the last subject of a page.

func formatPageToken(last *store.Key) string {
	if last == nil {
		return ""
	}
	return last.String()
}

func parsePageToken(token string) (*store.Key, error) {
	if token == "" {
		return nil, nil //nolint:nilnil // the first page comes after none
	}
	raw, err := hex.DecodeString(token)
	if err != nil || len(raw) != 16 {
		return nil, &consent.EventError{
			Field: "page_token", Message: "it isn't one of a reply: leave it out for the first " +
				"page",
		}
	}
	return &store.Key{binary.BigEndian.Uint64(raw), binary.BigEndian.Uint64(raw[8:])}, nil
}
