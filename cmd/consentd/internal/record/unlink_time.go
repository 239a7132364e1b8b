package record

import (
	"context"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/consentd/consentd/cmd/consentd/internal/timeline"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/people"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// Anna gives up her phone number on 1 March, and the caller passes that date to both invalidate and
// unlink. The invalidation applies from the end of the day, as all blocking events do. An unlink at
// the start of the day would precede it, and leave Anna's sale to the number's next owner. So the
// unlink gets the time of the invalidation.
//
// Other unlinks stay at the start of the day. At its end, they would also end a new link of that
// day, and the opt-outs of that link wouldn't be shared.

// unlinkEvent returns the event that ends all links of a subject.
func (f *recordFlags) unlinkEvent(
	ctx context.Context, c *cli.Context, v verb, subject string,
) (*consentv1.Event, error) {
	givenUpAt, err := f.givenUpAt(ctx, c, subject)
	if err != nil {
		return nil, err
	}
	if givenUpAt.IsZero() {
		return f.event(v, []string{subject})
	}

	f.at = timeline.Instant{} // or else the command would report the start of the day
	event, err := f.event(v, []string{subject})
	if err != nil {
		return nil, err
	}
	event.OccurredAt = timestamppb.New(givenUpAt)
	c.Messagef("consentd: --at is read as %s, when all consents of the id were invalidated",
		cli.TimeText(givenUpAt))
	return event, nil
}

// givenUpAt returns the time of the last invalidation of all consents within the day, minute or
// second that --at names. The time is zero if no such invalidation is known.
func (f *recordFlags) givenUpAt(
	ctx context.Context, c *cli.Context, subject string,
) (time.Time, error) {
	if f.at.IsZero() {
		return time.Time{}, nil
	}
	times := f.times // a copy, whose notes aren't reported
	from := times.Parse("--at ", f.at, timeline.EarliestTime)
	until := times.Parse("--at ", f.at, timeline.LatestTime)
	if from.Equal(until) {
		return time.Time{}, nil
	}

	history, _, err := timeline.History(ctx, c, subject, cli.FullyConsistent(), false)
	if cli.IsDenied(err) { // the role write is enough for an unlink
		c.Messagef("consentd: the history can't be read, so the unlink may precede an " +
			"invalidation with the same --at. If the id was given up, record both again " +
			"without --at, or with the role read")
		return time.Time{}, nil
	}
	if err != nil {
		return time.Time{}, err
	}

	invalidatedAt := lastTime(history, from, until, invalidatesAll)
	if invalidatedAt.IsZero() {
		return time.Time{}, nil
	}

	// The pair takes all earlier opt-outs off the id. An opt-out of the same day may be the next
	// owner's, though. An opt-out of the same instant stays.
	justBefore := invalidatedAt.Add(-time.Millisecond)
	optedOutAt := lastTime(history, from, justBefore, consent.Event.CountsForLinked)
	if !optedOutAt.IsZero() {
		return time.Time{}, cli.UsageErrorf("nothing was written, because --at doesn't say "+
			"whether the opt-out of %s is the former owner's or the next one's: repeat "+
			"'consentd record invalidate' and this command with the exact time at which the id "+
			"was given up", cli.TimeText(optedOutAt))
	}
	return invalidatedAt, nil
}

// invalidatesAll reports whether an event is the invalidation of all consents.
func invalidatesAll(event consent.Event) bool {
	return event.Kind == consent.Invalidated && event.Scope.IsEmpty()
}

// lastTime returns the time of the last matching event from one time up to and including another,
// or zero. It skips retracted events.
func lastTime(
	history []*consentv1.RecordedEvent, from, until time.Time, matches func(consent.Event) bool,
) (last time.Time) {
	for _, recorded := range history {
		at := recorded.GetEvent().GetOccurredAt().AsTime()
		if recorded.GetRetractedAt() != nil || at.Before(from) || at.After(until) {
			continue
		}
		if at.After(last) && matches(people.EventOf(recorded.GetEvent())) {
			last = at
		}
	}
	return last
}
