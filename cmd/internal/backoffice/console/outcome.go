package console

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"html/template"
	"math"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"
	"uuid"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/lib/ctxsleep"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// outcome is the result of one write. The session caches outcomes by request id, so that
// resubmitting a form shows the same page without writing again.
type outcome struct {
	person
	*action
	RequestID string
	// sent is when the form was first sent, by the servers' clock. It is zero if that is unknown.
	sent  time.Time
	found findings

	// mutex protects the fields below.
	mutex sync.Mutex
	// Events are the form's events. Every attempt sends them unchanged, because the server would
	// take different events for a new write, and record their opt-outs again.
	Events []*consentv1.Event
	// attempt is closed when the current write attempt finishes. It is nil if no attempt is in
	// flight.
	attempt chan struct{}
	inDoubt bool  // an attempt may have been committed
	err     error // error of the last attempt
	// reply is nil before the write has succeeded.
	reply *consentv1.WriteEventsResponse
	// Receipt is the erasure receipt. It is nil if the caller lacks the read role.
	Receipt *people.Receipt
	// everywhereAt is when the write is in effect everywhere, by the local clock. It is zero if the
	// server didn't say.
	everywhereAt time.Time
}

// Done returns the heading of the result page. It depends on the recorded event, because the "Stop
// everything" form records either a withdrawal or an objection.
func (o *outcome) Done() phrase {
	if o.Events[0].GetKind() == consentv1.EventKind_EVENT_KIND_WITHDRAWN {
		return phrase{"The withdrawal is recorded", "Der Widerruf ist erfasst"}
	}
	return o.action.Done
}

// record writes a form's events exactly once, and redirects to the outcome page.
func (r *request) record(events []*consentv1.Event) error {
	requestID := r.PostFormValue("request_id")
	if _, err := uuid.Parse(requestID); err != nil {
		return &mistakeError{
			"This form is incomplete: open it again",
			"Dieses Formular ist unvollständig: bitte neu öffnen",
		}
	}
	sent := cmp.Or(r.firstSent(), r.console.clock.now())
	a := r.action()

	// An id without a record may be a typo, and a new address with a record may be a stranger's. So
	// the user has to confirm either before the first write.
	_, isSent := r.session.outcomes.Load(requestID)
	lacksIDAnswer := !isSent && r.PostFormValue("unknown") == "" && r.isUnknown(r.who.ID)
	lacksLinkAnswer := !isSent && r.PostFormValue("same") == "" && r.mayLinkStranger()
	if lacksIDAnswer || lacksLinkAnswer {
		mistake := r.say(phrase{
			"Say whether this is the right person", "Bitte sagen, ob das die richtige Person ist",
		})
		if a.Name == actionErase {
			return r.renderForm(http.StatusBadRequest, mistake)
		}
		return r.preview(http.StatusBadRequest, events, mistake)
	}

	kept, _ := r.session.outcomes.LoadOrStore(requestID, &outcome{
		person:    r.who,
		action:    a,
		RequestID: requestID,
		sent:      sent,
		found:     r.findings(),
		Events:    datedDenials(events, sent),
	})
	o := kept.(*outcome) //nolint:errcheck // the only type in the map

	// The write continues if the browser disconnects, or the page times out.
	select {
	case <-o.begin(r):
		o.awaitEverywhere(r.Context())
	case <-r.Context().Done():
	}
	return r.showAttempt(o)
}

// awaitEverywhere waits until a recorded write is in effect everywhere, if that happens before the
// page's deadline. Under a longer staleness bound, the result page names the remaining time instead.
func (o *outcome) awaitEverywhere(ctx context.Context) {
	o.mutex.Lock()
	at := o.everywhereAt
	o.mutex.Unlock()

	if deadline, _ := ctx.Deadline(); at.Before(deadline) {
		_ = ctxsleep.For(ctx, time.Until(at)) // the write is recorded in any case
	}
}

// Propagation returns the result page's sentence about when the write is in effect everywhere.
func (o *outcome) Propagation() phrase {
	left := time.Until(o.everywhereAt)
	switch {
	case o.everywhereAt.IsZero():
		return phrase{}
	case left <= 0:
		return phrase{"It is in effect everywhere.", "Es wirkt überall."}
	}

	seconds := max(2, int(math.Ceil(left.Seconds()))) // the sentences use the plural
	return phrase{
		fmt.Sprintf("It usually takes effect at once, and everywhere within %d seconds.", seconds),
		fmt.Sprintf("Es wirkt meist sofort, und spätestens in %d Sekunden überall.", seconds),
	}
}

// showAttempt responds to a form according to the state of its write.
func (r *request) showAttempt(o *outcome) error {
	o.mutex.Lock()
	defer o.mutex.Unlock()

	// If the request id has expired, show the form or its preview again with a new request id.
	isExpired := errors.Is(o.err, consent.ErrRequestExpired)
	switch {
	case o.reply != nil:
		return r.redirect(r.who.Path + "/recorded/" + o.RequestID)
	case isExpired && o.Name != actionErase:
		r.PostForm.Set("late", "yes")
		if o.inDoubt {
			r.PostForm.Set("late", "doubt")
		}
		return r.goToPreview()
	case isExpired && o.inDoubt:
		return o.err
	case isExpired:
		return r.renderForm(http.StatusConflict, r.say(phrase{
			"This page was open for too long: please click again",
			"Diese Seite war zu lange offen: bitte noch einmal klicken",
		}))
	}

	// Store the time of the first submission in the form, because it may be resubmitted from
	// another session.
	if !o.sent.IsZero() {
		r.PostForm.Set("sent", o.sent.Format(time.RFC3339Nano))
	}
	if o.attempt != nil {
		// The write is still in progress.
		return &client.WriteError{
			RequestID: o.RequestID,
			Unknown:   true,
			Err:       errors.New("write still in progress"),
		}
	}
	return o.err
}

// begin starts a write attempt, unless one is running or has succeeded. The returned channel is
// closed when the attempt ends.
func (o *outcome) begin(r *request) <-chan struct{} {
	o.mutex.Lock()
	defer o.mutex.Unlock()

	if o.attempt != nil {
		return o.attempt
	}
	ended := make(chan struct{})
	if o.reply != nil {
		close(ended)
		return ended
	}

	o.attempt = ended
	events := o.Events
	ctx := context.WithoutCancel(r.Context())
	go func() {
		// The write waits only for the commit, because the staleness bound may be longer than a
		// page can wait.
		reply, receipt, err := r.writeInSteps(ctx, &consentv1.WriteEventsRequest{
			RequestId: o.RequestID,
			Events:    events,
			Compare:   true,
			WaitFor:   consentv1.WaitFor_WAIT_FOR_COMMITTED,
		})

		o.mutex.Lock()
		defer o.mutex.Unlock()

		// If any attempt may have been committed, report the outcome of later failures as unknown
		// too.
		if failed, found := errors.AsType[*client.WriteError](err); found {
			o.inDoubt = o.inDoubt || failed.Unknown
			failed.Unknown = o.inDoubt
		}

		o.err = err
		o.attempt = nil
		if err == nil {
			o.reply = reply
			o.Receipt = receipt
			o.Events = stamped(events, reply)
		}
		if within := reply.GetEverywhereWithin(); within != nil {
			o.everywhereAt = time.Now().Add(within.AsDuration())
		}
		close(ended)
	}()
	return ended
}

// mayBeRecorded reports whether a write attempt is in flight, or may have been committed without a
// response.
func (o *outcome) mayBeRecorded() bool {
	o.mutex.Lock()
	defer o.mutex.Unlock()
	return o.attempt != nil || o.inDoubt
}

// firstSent returns when a resubmitted form was first submitted, or the zero time.
func (r *request) firstSent() time.Time {
	at, _ := time.Parse(time.RFC3339Nano, r.PostFormValue("sent")) // zero if there is an error
	return at
}

// datedDenials returns the events with at as the timestamp of each undated blocking event. Erasures
// stay undated, because they must cover everything up to the time they are executed. So do the
// events that give up a number, because their unlink must follow within minutes.
func datedDenials(events []*consentv1.Event, at time.Time) []*consentv1.Event {
	if at.IsZero() || slices.ContainsFunc(events, isUnlink) {
		return events
	}
	dated := make([]*consentv1.Event, len(events))
	for i, e := range events {
		dated[i] = proto.CloneOf(e)
		if e.GetOccurredAt() == nil && people.EventOf(e).IsDenial() &&
			e.GetKind() != consentv1.EventKind_EVENT_KIND_ERASED {
			dated[i].OccurredAt = timestamppb.New(at)
		}
	}
	return dated
}

// serverClock estimates the servers' time from their responses. The local clock may lag, which
// could date an opt-out before the consent that it withdraws. For the same reason, the estimate
// follows the server whose clock is furthest ahead.
type serverClock struct {
	mutex   sync.Mutex
	stamp   time.Time
	askedAt time.Time // local time before the request, so that the estimate never lags
}

// now returns the estimated server time, or the zero time before the first response.
func (c *serverClock) now() time.Time {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	if c.stamp.IsZero() {
		return time.Time{}
	}

	// The monotonic clock stops while a laptop sleeps, and the wall clock can be set back.
	elapsed := max(time.Since(c.askedAt), time.Since(c.askedAt.Round(0)))
	return c.stamp.Add(elapsed)
}

// update records a response's timestamp, and the local time at which its request was sent.
func (c *serverClock) update(stamp *timestamppb.Timestamp, askedAt time.Time) {
	if stamp == nil {
		return
	}
	c.mutex.Lock()
	defer c.mutex.Unlock()
	at := stamp.AsTime()
	if c.stamp.IsZero() || at.Sub(c.stamp) > askedAt.Sub(c.askedAt) {
		c.stamp, c.askedAt = at, askedAt
	}
}

// write sends a write. For an erasure, it also returns the receipt if the caller has the read role.
func (r *request) write(
	ctx context.Context, write *consentv1.WriteEventsRequest,
) (reply *consentv1.WriteEventsResponse, receipt *people.Receipt, err error) {
	write.Tenant = r.console.o.Tenant
	askedAt := time.Now()
	defer func() { r.console.clock.update(reply.GetStamp(), askedAt) }()
	if write.GetEvents()[0].GetKind() != consentv1.EventKind_EVENT_KIND_ERASED {
		reply, err = r.session.client.Write(ctx, write)
		return reply, nil, err
	}
	reply, receipts, err := r.tenant().Erase(ctx, write)
	if len(receipts) == 0 {
		return reply, nil, err
	}
	return reply, &receipts[0], err
}

// outcome returns the successful write with the given request id for the current person, or nil.
func (r *request) outcome(requestID string) *outcome {
	kept, _ := r.session.outcomes.Load(requestID)
	if o, found := kept.(*outcome); found && o.ID == r.who.ID && o.isRecorded() {
		return o
	}
	return nil
}

func (o *outcome) isRecorded() bool {
	o.mutex.Lock()
	defer o.mutex.Unlock()
	return o.reply != nil
}

// recordedData is the template data for a result page.
type recordedData struct {
	*outcome
	effect
	deniedUses
	Events  []*consentv1.Event // the form's events as they are stored
	Receipt *people.Receipt    // nil except for an erasure
	// Unconfirmed is a URL query that prefills the form for confirming the recorded consents.
	Unconfirmed template.URL
	// LacksEntry is set if the server didn't store a write that fell short, such as a replay.
	LacksEntry bool
}

// storedEvents returns the form's events with the times and the evidence that the history has. The
// server removes the person's address from a proof, so the typed proof is never shown.
func (o *outcome) storedEvents(held *people.Subject) []*consentv1.Event {
	events := make([]*consentv1.Event, len(o.Events))
	for i, sent := range o.Events {
		events[i] = proto.CloneOf(sent)
		if evidence := events[i].GetEvidence(); evidence != nil {
			evidence.Reference = ""
		}

		for _, e := range held.Events {
			stored := e.GetEvent()
			if e.GetRevision() == o.reply.GetRevision() && stored.GetKind() == sent.GetKind() {
				events[i].OccurredAt = stored.GetOccurredAt()
				if reference := stored.GetEvidence().GetReference(); events[i].Evidence != nil {
					events[i].Evidence.Reference = reference
				}
			}
		}
	}
	return events
}

// receipt returns the receipt of an erasure. file is nil if it couldn't be read.
func (o *outcome) receipt(file *people.File) *people.Receipt {
	// An attempt after one that was committed finds nothing left to count.
	counted := o.Receipt
	if o.inDoubt {
		counted = nil
	}
	if file == nil {
		return counted
	}

	receipt := file.Receipt(o.Events[0])
	if counted != nil {
		receipt.Erased, receipt.AgeErased = counted.Erased, counted.AgeErased
	}
	return receipt
}

// describeOutcome describes a successful write, given what is now recorded under its id. file is
// nil if it couldn't be read.
func (r *request) describeOutcome(o *outcome, file *people.File) recordedData {
	held := new(people.Subject)
	if file != nil {
		held = &file.Subjects[0]
	}

	data := recordedData{outcome: o, deniedUses: countDeniedUses(held), Events: o.storedEvents(held)}
	data.effect = r.describeEffect(o.Events, o.reply, held.Record, o.found, false)
	data.Entries = r.describeEntries(data.Words, data.Events)
	data.LacksFacts = data.LacksFacts || file == nil
	if o.Name == actionErase {
		data.Receipt = o.receipt(file)
	}

	asked := askedFor(o.Events)
	own := slices.IndexFunc(held.Events, func(e *consentv1.RecordedEvent) bool {
		return e.GetRevision() == o.reply.GetRevision() && e.GetEvent().GetKind() == asked.GetKind()
	})
	if own >= 0 && held.Events[own].GetRetractedAt() != nil {
		data.Caveat = correctedSince
	}
	data.LacksEntry = data.Caveat != nil && own < 0 && len(held.Events) > 0

	unconfirmed := url.Values{}
	for _, m := range data.Missing {
		if m.Why == "" {
			unconfirmed.Add("scope", m.Permission)
			unconfirmed.Set("proof", asked.GetEvidence().GetReference())
		}
	}
	data.Unconfirmed = template.URL(unconfirmed.Encode())
	return data
}

// showOutcome shows the events that a form recorded. The page is available until the session ends.
func showOutcome(r *request) error {
	o := r.outcome(r.PathValue("request"))
	if o == nil {
		return errNotFound
	}

	// Ignore read errors, because the events are already recorded.
	file, _ := r.tenant().Read(r.Context(), o.ID)
	return r.render(http.StatusOK, "recorded", r.describeOutcome(o, file))
}
