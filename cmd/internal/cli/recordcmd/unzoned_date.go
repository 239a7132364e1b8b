package recordcmd

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/timeflag"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// A date without a zone is read in UTC, although the person's day may begin 14 hours earlier, or
// end 12 hours later. That matters only if they have an opposite event in those hours. Previews
// find that out, because they need no role but that of the write, and cover scopes and linked ids.

// strictestReading returns a request with the time at which its events deny the most, or nil if
// --at isn't a date without a zone, or the time doesn't matter.
func strictestReading(
	f *recordFlags, request *consentv1.WriteEventsRequest,
) *consentv1.WriteEventsRequest {
	earliest, at, isDate := f.times.Anywhere(f.at)
	first := request.GetEvents()[0]
	switch {
	case !isDate, first.OccurredAt == nil, first.OccurredAt.AsTime().After(time.Now()):
		return nil
	case timeflag.IsDenial(first):
	case people.EventOf(first).MayAllow():
		at = earliest
	default:
		return nil
	}

	strictest := proto.CloneOf(request)
	strictest.RequestId = ""
	for _, ev := range strictest.GetEvents() {
		ev.OccurredAt = timestamppb.New(at)
	}
	return strictest
}

// dependsOnZone reports whether the strictest reading of a request leaves a blocking event in
// effect that the reading in UTC doesn't.
func dependsOnZone(
	ctx context.Context, c *cli.Context, inUTC, strictest *consentv1.WriteEventsRequest,
) (bool, error) {
	var replies [2]*consentv1.WriteEventsResponse
	for i, request := range []*consentv1.WriteEventsRequest{inUTC, strictest} {
		preview := proto.CloneOf(request)
		preview.ValidateOnly, preview.RequestId, preview.WaitFor = true, "", 0
		err := c.Call(ctx, func(ctx context.Context, server *cli.Connection) (err error) {
			replies[i], err = server.Write(ctx, preview)
			return err
		})
		if request == strictest && status.Code(err) == codes.InvalidArgument {
			return false, nil // it can't be the real time, such as the day before the event's sale
		}
		if err != nil {
			return false, err
		}
	}

	// The answers show only one reason, so a bounce may hide the opposite event. A caller who may
	// not check gets no answers at all.
	latest := strictest.GetEvents()[0].GetOccurredAt().AsTime()
	isInDoubt := func(later *consentv1.LaterConsent) bool {
		return !later.GetGivenAt().AsTime().After(latest)
	}
	blocked := countBlocked(replies[1])
	mayHide := blocked > 0 || replies[1].GetComparison() == nil
	switch {
	case slices.ContainsFunc(replies[0].GetLaterConsents(), isInDoubt),
		blocked > countBlocked(replies[0]):
		return true, nil
	case timeflag.IsDenial(inUTC.GetEvents()[0]):
		return false, nil
	}
	return mayHide && !slices.Equal(supersededIn(replies[0]), supersededIn(replies[1])), nil
}

func supersededIn(reply *consentv1.WriteEventsResponse) (isSuperseded []bool) {
	for _, effect := range reply.GetEffects() {
		isSuperseded = append(isSuperseded, effect == consentv1.Effect_EFFECT_SUPERSEDED)
	}
	return isSuperseded
}

// countBlocked returns the number of answers that a blocking event denies after a write.
func countBlocked(reply *consentv1.WriteEventsResponse) (n int) {
	for _, subject := range reply.GetComparison().GetSubjects() {
		for _, answer := range subject.GetAnswers() {
			reason := consent.Reason(answer.GetAfter().GetReason())
			hasCause := slices.ContainsFunc(rules.ReasonEvents(reason), event.Kind.IsDenial)
			if hasCause && !reason.Allows() && reason != consent.ReasonNoConsent {
				n++
			}
		}
	}
	return n
}

// resolveDate prepares a request whose --at may be a date without a zone. If the zone matters, it
// returns an error. It then also returns the request that must still be written: an opt-out with
// the latest time that it can mean, and nil for any other event.
func resolveDate(
	ctx context.Context, c *cli.Context, f *recordFlags, request *consentv1.WriteEventsRequest,
) (write *consentv1.WriteEventsRequest, ambiguity error) {
	strictest := strictestReading(f, request)
	if strictest == nil {
		return request, nil
	}
	matters, err := dependsOnZone(ctx, c, request, strictest)

	const remedy = "add the zone, such as --timezone Europe/Berlin"
	first := request.GetEvents()[0]
	switch isOptOut := timeflag.IsDenial(first); {
	case err != nil && !isOptOut:
		return nil, err
	case err != nil:
		return request, fmt.Errorf("failed to find out whether the time zone of --at matters (%w): "+
			"%s, and run the command again", err, remedy)
	case !matters:
		return request, nil
	case !isOptOut:
		return nil, fmt.Errorf("--at has no time zone, and the person has opted out in the 14 hours "+
			"before that day began in UTC, so nothing was recorded: %s. If that opt-out also "+
			"had a date without a zone, add --timezone UTC", remedy)
	case first.GetKind() == consentv1.EventKind_EVENT_KIND_ERASED: // it couldn't be undone
		return request, fmt.Errorf("--at has no time zone, and the erasure may not cover a consent "+
			"from the hours after that day ended in UTC: %s, and run the command again", remedy)
	}
	return strictest, fmt.Errorf("--at has no time zone, and the person has consented in the 12 "+
		"hours after that day ended in UTC. The opt-out got the latest time that it can mean, so it "+
		"cancels that consent. If the consent is the later one, retract the opt-out, %s, and run "+
		"the command again", remedy)
}
