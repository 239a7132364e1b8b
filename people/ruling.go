package people

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/protoevent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// Ruling is the answer for one permission of one subject, now or at a past time, with its grounds.
// It proves a consent to an authority (Art. 5(2), 7(1) GDPR).
type Ruling struct {
	Subject, Permission string
	At                  time.Time // that the ruling is about
	IsNow               bool

	Allowed bool
	Partly  bool // allowed only to a business, or for goods similar to those bought
	// Reason is that of the allowed use if Partly is set.
	Reason consent.Reason
	Source string    // of the rule, as in docs/decisions.md; "" if unknown
	Since  time.Time // of the consent or the opt-out that decided; zero if no event did
	// Unknown is set if entries of that time have been removed since, or can't be read. Nothing was
	// allowed then, as far as anybody can prove.
	Unknown bool
	Unclear bool // see Verdict

	// Elsewhere is the answer under a linked id, if that allows more.
	Elsewhere *Answer

	// Then is what a check answered at the past time, if that was different: because something was
	// recorded later, or retracted since.
	Then *consentv1.Answer
	// Policy is the version that decided, without its document, or nil if there is none.
	// ByLaterRules is set if the time is before the first version, so that the newest decided.
	Policy       *consentv1.Policy
	ByLaterRules bool

	// Events are those about the permission, but for uses, oldest first.
	Events []*consentv1.RecordedEvent

	policy    *consent.Policy            // the rules of that version
	newest    *consent.Policy            // for the sender of a letter, and the texts of notices
	lastSale  *consent.Date              // at that time; it may follow from the day of another fact
	elsewhere []*consentv1.RecordedEvent // see judge
	mayDiffer bool                       // linked ids may allow more, and the server can't say
}

// Ruling returns the ruling on a permission at a time. The zero time is now.
func (t *Tenant) Ruling(ctx context.Context, id, permission string, at time.Time) (*Ruling, error) {
	r := &Ruling{Subject: id, Permission: permission, At: at, IsNow: at.IsZero()}
	if r.IsNow {
		r.At = time.Now()
	}
	events, revision, err := t.Events(ctx, id, t.Consistency, true)
	if err != nil {
		return nil, err
	}
	s := Subject{ID: id, Events: events}
	if s.Record, err = t.Record(ctx, id, AtLeast(revision)); err != nil {
		return nil, err
	}
	j, err := t.newJudge(ctx, &s, s.linkedDenials())
	if err != nil {
		return nil, err
	}
	when := consent.TimeOf(r.At)
	if err := j.bind(ctx, t, when, consent.MaxTime); err != nil {
		return nil, err
	}
	r.Policy, r.ByLaterRules = j.versionAt(when)
	newest, _ := j.versionAt(consent.MaxTime)
	r.policy, r.newest = j.bound[r.Policy.GetVersion()], j.bound[newest.GetVersion()]
	r.Events = aboutPermission(events, permission)
	if r.policy.Permission(permission) == nil {
		r.Reason = consent.ReasonNoBasis
		return r, nil
	}
	var answers []Answer
	if r.IsNow {
		answers, _, err = t.Answers(ctx, &consentv1.ExplainRequest{
			Subject: id, Permissions: []string{permission}, Consistency: t.Consistency,
			WithLinkedIds: true,
		})
	} else {
		answers, err = t.answersAt(ctx, j, when, &consentv1.ExplainRequest{
			Permissions: []string{permission}, WithLinkedIds: true,
		})
	}
	if r.Unknown = errors.Is(err, consent.ErrPastUnknown); r.Unknown {
		return r, nil
	}
	if err != nil {
		return nil, err
	}
	then, today := answers[0].best(), answers[0].today()
	r.Allowed, r.Reason = isAllowed(today.Usual), today.reason()
	r.Partly, r.Source = !r.Allowed && isAllowed(today.Widest), r.Reason.Source()
	r.Unclear, r.elsewhere = today.Unclear, j.elsewhere
	r.Elsewhere = today.Elsewhere()
	r.mayDiffer = !r.Allowed && !today.KnowsLinked && s.Record.GetLinkedAt() != nil
	if then.GetReason() != today.best().GetReason() {
		r.Then = then
	}
	question := consent.Question{}
	if r.Partly || today.byAge {
		question = widest
	}
	// The verdict here has the time of the event behind the answer, and the source of its row.
	if v := j.verdict(permission, when, question); v != nil && v.Reason == r.Reason {
		r.Since, r.lastSale = v.Since, v.record.Expand(j.names).Attributes.LastSale
		for _, step := range v.explanation.Steps {
			if step.Matched && step.Reason == r.Reason {
				r.Source = step.Source
			}
		}
	}
	return r, nil
}

// aboutPermission returns the events about a permission that aren't uses, with the corrected ones
// and the proofs that an erasure kept. They name no other permission.
func aboutPermission(
	events []*consentv1.RecordedEvent, permission string,
) (list []*consentv1.RecordedEvent) {
	for _, recorded := range events {
		e := EventOf(recorded.GetEvent())
		switch e.Kind {
		case consent.Used, consent.Linked, consent.Unlinked, consent.Retracted:
			continue
		}
		if !e.Covers(permission) {
			continue
		}
		if len(e.Scope.Permissions) > 1 && slices.Contains(e.Scope.Permissions, permission) {
			recorded = proto.CloneOf(recorded)
			recorded.Event.Scope = &consentv1.Scope{Permissions: []string{permission}}
		}
		list = append(list, recorded)
	}
	return list
}

// consentEvent returns the consent that decided, or that an opt-out ended; nil if there was none.
func (r *Ruling) consentEvent() *consentv1.RecordedEvent {
	until := r.At
	if isConsentReason(r.Reason) && !r.Since.IsZero() {
		until = r.Since
	}
	for _, e := range slices.Backward(r.Events) {
		event := EventOf(e.GetEvent())
		if event.Kind == consent.Granted && !event.IsDenial() && e.GetRetractedAt() == nil &&
			!e.GetEvent().GetOccurredAt().AsTime().After(until) {
			return e
		}
	}
	return nil
}

// denialEvent returns the opt-out that decided, or nil if it wasn't one under this id.
func (r *Ruling) denialEvent() *consentv1.RecordedEvent {
	for _, e := range r.Events {
		if !r.Since.IsZero() && EventOf(e.GetEvent()).IsDenial() && e.GetRetractedAt() == nil &&
			timeOf(e.GetEvent().GetOccurredAt()) == consent.TimeOf(r.Since) {
			return e
		}
	}
	return nil
}

// isConsentReason reports whether the time behind a reason is that of a consent.
func isConsentReason(reason consent.Reason) bool {
	switch reason {
	case consent.ReasonConsent, consent.ReasonUnconfirmed, consent.ReasonExpired,
		consent.ReasonDormant, consent.ReasonNoticeOutdated:
		return true
	}
	return false
}

// facts returns the facts about the person that applied, and the event with the age. Any of them
// may have ruled out a basis, whatever the reason is.
func (r *Ruling) facts() (all *consentv1.Attributes, born *consentv1.RecordedEvent) {
	all = &consentv1.Attributes{}
	learned := slices.Concat(LearnedLater(r.Events, r.At), r.elsewhere)
	for _, e := range slices.Concat(counting(r.Events), r.elsewhere) {
		a := e.GetEvent().GetAttributes()
		switch {
		case a == nil:
			continue
		case !e.GetEvent().GetOccurredAt().AsTime().After(r.At):
			proto.Merge(all, a)
		case !slices.Contains(learned, e):
			continue
		default: // its other facts are of a later time
			all.Country = cmp.Or(all.Country, a.Country)
			if !a.GetGuardianAuthorised() {
				all.GuardianAuthorised = cmp.Or(all.GuardianAuthorised, a.GuardianAuthorised)
			}
		}
		if a.BirthDate != nil && a.GetBirthDate() != protoevent.Cleared {
			all.BirthDate, born = a.BirthDate, e
		}
	}
	all.LastSale = cmp.Or(protoevent.DateText(r.lastSale), all.LastSale)
	return all, born
}

func isOfMinor(reason consent.Reason) bool {
	return reason == consent.ReasonMinorProtected || reason == consent.ReasonMinorNoGuardian
}

// HTML writes the ruling as a page for an authority, in one of Languages. It needs no other file,
// and names who recorded each event.
func (r *Ruling) HTML(w io.Writer, tag string, zone *time.Location) error {
	return r.write(w, "ruling", Letter{Language: tag, Zone: zone})
}

// Letter writes the ruling as a letter to the person. It names no callers.
func (r *Ruling) Letter(w io.Writer, l Letter) error { return r.write(w, "ruling-letter", l) }

func (r *Ruling) write(w io.Writer, name string, l Letter) error {
	return l.write(w, name, r.newest, time.Now(), func(words *Words) any {
		words.forStaff = name == "ruling"
		return struct {
			*RulingText
			Subject string
			IsNow   bool
		}{words.Ruling(r), r.Subject, r.IsNow}
	})
}
