package importer

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/answerdiff"
	"github.com/consentd/consentd/lists"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// Replays collects the undated opt-outs that an import didn't apply, to find those that leave a
// person allowed, or with a newer consent. The zero value is ready to use.
//
// Anna is in a list of unsubscribes without dates, subscribes again, and is in the next list too.
// The server treats her second row as a replay. Only the list's owner knows whether it is one.
type Replays struct {
	all []replay
	// templates interns the opt-outs by their encoding, because a list may have millions of rows.
	templates map[string]*consentv1.Event
}

// replay is an undated opt-out that had no effect.
type replay struct {
	subject string
	optOut  *consentv1.Event // without an id

	file string
	line int
	row  uint64

	leavesAllowed bool
}

// IgnoredOptOuts describes the rows with an undated opt-out that had no effect.
type IgnoredOptOuts struct {
	// Allowed counts the rows that leave a person allowed, or with a consent that may allow later.
	// Unchecked counts the rows that may.
	Allowed   int `json:"allowed"`
	Unchecked int `json:"unchecked"`
	// File and Line locate the first row in Allowed or, if there is none, in Unchecked.
	File string `json:"file"`
	Line int    `json:"line"`
}

var errNotCompared = errors.New("the server compared no answers, because the role check-only or " +
	"read is missing, or checks are failing")

// Add collects the replays in an imported row.
func (r *Replays) Add(row *Row) {
	for i, effect := range row.Effects {
		event := row.Events[i]
		if !isUndatedOptOut(event) {
			continue
		}

		// The replay of a retracted opt-out is superseded.
		isUnchanged := effect == consentv1.Effect_EFFECT_UNCHANGED
		if !isUnchanged && effect != consentv1.Effect_EFFECT_SUPERSEDED {
			continue
		}

		// No check allows an invalid id, and the server would omit the whole comparison.
		if _, fault := consent.CheckableSubject(event.GetSubject(), false); fault != "" {
			continue
		}

		r.all = append(r.all, replay{
			subject: strings.Clone(event.GetSubject()),
			optOut:  r.template(event, isUnchanged),
			file:    row.File,
			line:    row.Line,
			row:     row.Number,
		})
	}
}

func isUndatedOptOut(e *consentv1.Event) bool {
	switch e.GetKind() {
	case consentv1.EventKind_EVENT_KIND_REFUSED, consentv1.EventKind_EVENT_KIND_WITHDRAWN,
		consentv1.EventKind_EVENT_KIND_OBJECTED, consentv1.EventKind_EVENT_KIND_SUPPRESSED,
		consentv1.EventKind_EVENT_KIND_ERASED:
		return e.GetUndated() || e.GetOccurredAt() == nil
	default:
		return false
	}
}

// template returns an event that the server treats as a new opt-out, without an id. A superseded
// event keeps its time, because the list may rightly be dated before a newer consent.
func (r *Replays) template(event *consentv1.Event, isUnchanged bool) *consentv1.Event {
	optOut := &consentv1.Event{
		Kind:      event.GetKind(),
		Scope:     event.GetScope(),
		Objection: event.GetObjection(),
		Evidence:  &consentv1.Evidence{Method: event.GetEvidence().GetMethod()},
	}
	if !isUnchanged {
		optOut.OccurredAt = event.GetOccurredAt()
	}

	encoded, _ := proto.Marshal(optOut) // the import has already encoded these fields
	if known := r.templates[string(encoded)]; known != nil {
		return known
	}
	if r.templates == nil {
		r.templates = map[string]*consentv1.Event{}
	}
	r.templates[string(encoded)] = optOut
	return optOut
}

// Check finds the rows that leave a person allowed, and records nothing. Call it after the import,
// because later rows may change the answers. The result is nil if no row needs attention.
//
// Checking requires the role check-only or read. The error explains IgnoredOptOuts.Unchecked.
func (r *Replays) Check(
	ctx context.Context, server *client.Client, tenant string,
) (*IgnoredOptOuts, error) {
	var allowed, unchecked []*replay
	var err error
	for chunk := range slices.Chunk(r.all, maxComparedEvents) {
		batch := make([]*replay, len(chunk))
		for i := range chunk {
			batch[i] = &chunk[i]
		}
		if err == nil {
			err = markAllowed(ctx, server, tenant, batch)
		}
		if err == nil {
			err = markConsents(ctx, server, tenant, batch)
		}

		for _, one := range batch {
			if one.leavesAllowed {
				allowed = append(allowed, one)
			} else if err != nil {
				unchecked = append(unchecked, one)
			}
		}
	}

	reported := slices.Concat(allowed, unchecked)
	if len(reported) == 0 {
		return nil, nil
	}
	return &IgnoredOptOuts{
		Allowed:   countRows(allowed),
		Unchecked: countRows(unchecked),
		File:      reported[0].file,
		Line:      reported[0].line,
	}, err
}

// countRows returns the number of rows that the replays come from. They must be in list order.
func countRows(replays []*replay) int {
	return len(slices.CompactFunc(replays, func(a, b *replay) bool { return a.row == b.row }))
}

// markAllowed previews the replays as new opt-outs, and marks those that would deny a permission.
func markAllowed(ctx context.Context, server *client.Client, tenant string, batch []*replay) error {
	request := &consentv1.WriteEventsRequest{Tenant: tenant, ValidateOnly: true, Compare: true}
	for _, one := range batch {
		event := proto.CloneOf(one.optOut)
		event.Subject = one.subject
		request.Events = append(request.Events, event)
	}
	reply, err := server.Write(ctx, request)
	if err != nil {
		return err
	}

	// The server also omits a comparison that has too many answers, so try smaller batches.
	unclear := batch
	if comparison := reply.GetComparison(); comparison != nil {
		unclear = attributeLosses(comparison, batch)
	} else if len(batch) == 1 {
		return errNotCompared
	}

	for half := range slices.Chunk(unclear, max(1, (len(unclear)+1)/2)) {
		if err := markAllowed(ctx, server, tenant, half); err != nil {
			return err
		}
	}
	return nil
}

// markConsents marks the replays whose person has consented since the recorded opt-out. A
// comparison misses a consent that doesn't allow yet: Anna has signed up again, and will be allowed
// as soon as she confirms.
func markConsents(
	ctx context.Context, server *client.Client, tenant string, batch []*replay,
) error {
	// A replay that has kept its time may rightly precede a consent: see template.
	batch = slices.DeleteFunc(slices.Clone(batch), func(one *replay) bool {
		return one.leavesAllowed || one.optOut.GetOccurredAt() != nil
	})
	consentedAt, err := latestConsents(ctx, server, tenant, batch)
	if err != nil || len(consentedAt) == 0 {
		return err
	}

	// An objection keeps the earlier consents on record. A copy with the time of a consent changes
	// the record only if that consent is newer than the recorded opt-out.
	batch = slices.DeleteFunc(batch, func(one *replay) bool { return consentedAt[one].IsZero() })
	var copies []*consentv1.Event
	for _, one := range batch {
		copies = append(copies, one.datedAt(consentedAt[one]))
	}

	reply, err := dryRun(ctx, server, tenant, copies)
	for i, effect := range reply.GetEffects() {
		batch[i].leavesAllowed = effect == consentv1.Effect_EFFECT_APPLIED
	}
	return err
}

// longAgo precedes every consent that can override an opt-out. The server ignores times before
// 1980: see event.Event.WithPlausibleTime.
var longAgo = time.Date(1980, time.January, 1, 12, 0, 0, 0, time.UTC)

// latestConsents returns the time of the latest recorded consent that each replay covers, if any.
// The server reports the consents that are newer than a backdated opt-out.
func latestConsents(
	ctx context.Context, server *client.Client, tenant string, batch []*replay,
) (map[*replay]time.Time, error) {
	backdated := make([]*consentv1.Event, len(batch))
	for i, one := range batch {
		backdated[i] = one.datedAt(longAgo)
	}

	latest := map[*replay]time.Time{}
	for len(batch) > 0 {
		reply, err := dryRun(ctx, server, tenant, backdated)
		if err != nil || len(reply.GetLaterConsents()) == 0 {
			return latest, err
		}

		last := uint32(0)
		for _, later := range reply.GetLaterConsents() {
			last = later.GetEvent()
			if at := later.GetGivenAt().AsTime(); at.After(latest[batch[last]]) {
				latest[batch[last]] = at
			}
		}

		// The server truncates its list, possibly amid the consents of one event.
		next := max(1, last)
		batch, backdated = batch[next:], backdated[next:]
	}
	return latest, nil
}

// datedAt returns the replay as a new opt-out with the given time.
func (r *replay) datedAt(at time.Time) *consentv1.Event {
	event := proto.CloneOf(r.optOut)
	event.Subject, event.OccurredAt = r.subject, timestamppb.New(at)
	return event
}

// dryRun previews a write. It bypasses Client.Write, which logs a warning for each later consent.
func dryRun(
	ctx context.Context, server *client.Client, tenant string, events []*consentv1.Event,
) (*consentv1.WriteEventsResponse, error) {
	return people.Ask(ctx, server, consentv1.NewRecordServiceClient(server.Conn()).WriteEvents,
		&consentv1.WriteEventsRequest{Tenant: tenant, Events: events, ValidateOnly: true})
}

// attributeLosses marks the replays for which a comparison shows a lost permission. The server
// doesn't name linked ids, so it returns the replays that may have caused the loss of such an id.
func attributeLosses(comparison *consentv1.Comparison, batch []*replay) (unclear []*replay) {
	lost := map[uint64][]string{} // permissions by id
	isLinked := map[uint64]bool{}
	for _, subject := range comparison.GetSubjects() {
		id := hashID(subject.GetSubject())
		isLinked[id] = subject.GetLinked()
		for _, answer := range subject.GetAnswers() {
			if answerdiff.Loses(answer) {
				lost[id] = append(lost[id], answer.GetPermission())
			}
		}
	}

	lostByUnnamed := lost[hashID("")]
	for _, one := range batch {
		id, optOut := hashID(one.subject), people.EventOf(one.optOut)
		mayAffectLinked := isLinked[id] && slices.ContainsFunc(lostByUnnamed, optOut.Covers)

		switch {
		case slices.ContainsFunc(lost[id], optOut.Covers), mayAffectLinked && len(batch) == 1:
			one.leavesAllowed = true
		case mayAffectLinked:
			unclear = append(unclear, one)
		}
	}
	return unclear
}

// endOwnConsents makes a list end the consent in each row whose undated opt-out is a replay,
// although that consent still applies. A dry run finds these rows. In any other row, the added
// opt-out would backdate the real one, and would outlast its retraction.
func endOwnConsents(
	ctx context.Context, server *client.Client, list *lists.Reader, o Options,
) error {
	isNeeded := map[uint64]bool{}
	list.EndOwnConsents(func(uint64) bool { return true })

	o.OldOptOuts, o.ValidateOnly, o.Interrupted, o.onlyRepeats = false, true, nil, true
	_, err := Import(ctx, server, list, o, func(_ *Summary, row *Row) {
		isReplay, endsConsent := false, false
		for i, effect := range row.Effects {
			if slices.Contains(row.Repeats, row.Events[i]) {
				endsConsent = endsConsent || effect == consentv1.Effect_EFFECT_APPLIED
			} else if isUndatedOptOut(row.Events[i]) {
				isReplay = isReplay || effect == consentv1.Effect_EFFECT_UNCHANGED
			}
		}
		if isReplay && endsConsent {
			isNeeded[row.Number] = true
		}
	})
	if err != nil {
		return err
	}

	list.EndOwnConsents(func(number uint64) bool { return isNeeded[number] })
	return list.Reset()
}
