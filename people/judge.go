package people

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/protoevent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// Verdict says whether a permission was given at a past time, by everything that is recorded today
// about that time: with events that were entered late, and without retracted ones.
type Verdict struct {
	Permission string
	// Allowed is also set if it was allowed only to a business, or for similar goods.
	Allowed bool
	Reason  consent.Reason
	At      time.Time // that the verdict is about
	Since   time.Time // of the consent or the opt-out that decided; zero if no event did
	// ByLaterRules is set if there was no policy yet, so that the newest one decided.
	ByLaterRules bool
	// Unclear is set if the person was too young by a stated age, but may have been old enough.
	Unclear bool

	next        consent.Time // when time alone may change the verdict; 0 for never
	explanation consent.Explanation
	record      consent.Record
}

// widest is the question to which a person's record allows the most.
var widest = consent.Question{SubjectType: consent.Business, SimilarGoods: true}

// judge gives verdicts on one subject. One pass over the history answers for all uses in it,
// because asking a server about thousands of them would take too long.
type judge struct {
	subject  *Subject
	events   []consent.Event // that apply, by time, without uses, with the denials of other ids
	uses     []consent.Event // by time
	erased   consent.Time    // what is before the last erasure isn't known
	names    *consent.Names
	policies []*consentv1.Policy // all versions, newest first
	bound    map[int64]*consent.Policy
	// elsewhere are the facts under linked ids that decided the last answers of the server.
	elsewhere []*consentv1.RecordedEvent
	linked    []consent.Event // the same, by time
}

// newJudge returns the judge of a subject. Denials are those of other ids of the person.
func (t *Tenant) newJudge(
	ctx context.Context, s *Subject, denials []*consentv1.Event,
) (j *judge, err error) {
	j = &judge{subject: s, bound: map[int64]*consent.Policy{}}
	if j.policies, err = t.Versions(ctx); err != nil && !isWithoutPolicy(err) {
		return nil, err
	}
	for _, recorded := range counting(s.Events) {
		e := EventOf(recorded.GetEvent())
		e.Recorded.At, e.Recorded.Import = timeOf(recorded.GetStamp()), recorded.GetImportNumber()
		switch e.Kind {
		case consent.Linked, consent.Unlinked: // the denials of linked ids are listed
		case consent.Used:
			j.uses = append(j.uses, e)
		case consent.Erased:
			j.erased = max(j.erased, e.OccurredAt)
			j.events = append(j.events, e)
		default:
			j.events = append(j.events, e)
		}
	}
	for _, denial := range denials {
		j.events = append(j.events, EventOf(denial))
	}
	slices.SortStableFunc(j.events, byTime)
	slices.SortStableFunc(j.uses, byTime)
	return j, nil
}

// versionAt returns the policy's version at a time, and before the first one the newest.
func (j *judge) versionAt(at consent.Time) (version *consentv1.Policy, isLater bool) {
	for _, p := range j.policies {
		if timeOf(p.GetPutAt()) <= at {
			return p, false
		}
	}
	if len(j.policies) == 0 {
		return nil, false
	}
	return j.policies[0], true
}

// bind reads the policies of some times, and numbers their names and those of the events.
func (j *judge) bind(ctx context.Context, t *Tenant, times ...consent.Time) (err error) {
	for _, at := range times {
		version, _ := j.versionAt(at)
		if version == nil || j.bound[version.GetVersion()] != nil {
			continue
		}
		known, _ := t.versionsRead.Load(version.GetEtag())
		p, found := known.(*consent.Policy)
		if !found {
			if p, err = t.ReadPolicy(ctx, version.GetVersion()); err != nil {
				return err
			}
			t.versionsRead.Store(version.GetEtag(), p)
		}
		j.bound[version.GetVersion()], j.names, err = p.Bind(version.GetVersion(), j.names)
		if err != nil {
			return err
		}
	}
	j.names = foldContext(j.names, j.events).Names
	for version, p := range j.bound {
		j.bound[version] = p.WithNames(nil, j.names)
	}
	return nil
}

// verdict is decide with a look at the age. The age is the reason of any denial that an adult
// wouldn't have got, although a check names what the first basis lacks.
func (j *judge) verdict(permission string, at consent.Time, q consent.Question) *Verdict {
	const adult = 19 // years, for any day of birth
	v := j.decide(permission, at, q)
	if v == nil || v.Allowed || !slices.ContainsFunc(v.explanation.Failed,
		func(f consent.FailedCondition) bool { return isOfMinor(f.Reason) }) {
		return v
	}
	allowsOlder := func(years int, onlyStated bool) bool {
		older := *j
		// A refusal beside an age under another id ends with that age. Its copy here never would.
		older.events = slices.DeleteFunc(bornEarlier(j.events, years, onlyStated),
			func(e consent.Event) bool {
				return isRefusal(e) && slices.ContainsFunc(j.linked, func(other consent.Event) bool {
					return isRefusal(other) && other.OccurredAt == e.OccurredAt
				})
			})
		older.linked = bornEarlier(j.linked, years, onlyStated)
		return older.decide(permission, at, q).Allowed
	}
	if !isOfMinor(v.Reason) && allowsOlder(adult, false) {
		v.Reason, v.Since = consent.ReasonMinorProtected, time.Time{}
	}
	v.Unclear, v.next = isOfMinor(v.Reason) && allowsOlder(1, true), at // each verdict may change
	return v
}

// isRefusal reports whether an event has a guardian's refusal.
func isRefusal(e consent.Event) bool {
	return e.Attributes.GuardianAuthorised != nil && !*e.Attributes.GuardianAuthorised
}

// bornEarlier returns events whose dates of birth are a day less than some years earlier. For one
// year, that is the earliest date that fits a stated age.
func bornEarlier(events []consent.Event, years int, onlyStated bool) []consent.Event {
	events = slices.Clone(events)
	for i, e := range events {
		if d := e.Attributes.BirthDate; d != nil && d.Year != 0 &&
			(!onlyStated || e.Evidence.Source == statedAge) {
			day := time.Date(int(d.Year)-years, time.Month(d.Month), int(d.Day)+1, 0, 0, 0, 0, time.UTC)
			events[i].Attributes.BirthDate = protoevent.Date(new(day.Format(time.DateOnly)))
		}
	}
	return events
}

// knownOf returns the events of a history up to a time, and the facts that were learned later.
func knownOf(events []consent.Event, at consent.Time) []consent.Event {
	known := slices.Clone(events[:before(events, at)])
	for _, learned := range consent.LearnedLater(events, at) {
		known = append(known, learned)
	}
	return known
}

// decide judges a permission at a time, before any use at that time. It returns nil if that can't
// be known: before an erasure, or if the newest rules decide about the past and lack the
// permission.
func (j *judge) decide(permission string, at consent.Time, q consent.Question) *Verdict {
	version, isLater := j.versionAt(at)
	p := j.bound[version.GetVersion()].Permission(permission)
	if version == nil || p == nil && isLater || at <= j.erased && j.erased != 0 {
		return nil
	}
	if p == nil { // no check allowed what the policy lacks
		return &Verdict{Permission: permission, Reason: consent.ReasonNoBasis, At: at.Std()}
	}
	history := knownOf(j.events, at)
	for _, use := range slices.Backward(j.uses) {
		if use.OccurredAt < at && use.Covers(permission) {
			history = append(history, use)
			// More than the latest use matters only then, or if that was of a dormant consent.
			if !p.Once && !slices.Contains(use.Dormant, permission) {
				break
			}
		}
	}
	c := foldContext(j.names, nil)
	record := consent.FoldHistory(history, c)
	if facts := knownOf(j.linked, at); len(facts) > 0 {
		record = record.WithDenialsOf(consent.FoldHistory(facts, c),
			&consent.Tenant{Number: c.Tenant, Names: c.Names})
	}
	x := consent.Explain(p, record, q, at)
	v := &Verdict{
		Permission: permission, Allowed: x.Decision.Allowed, Reason: x.Decision.Reason, At: at.Std(),
		ByLaterRules: isLater, next: x.Decision.NextChange, explanation: x, record: record,
	}
	if since := decidedAt(x.Decision.Reason, p, record); since > 0 {
		v.Since = since.Std()
	}
	return v
}

// before returns the number of events up to a time.
func before(events []consent.Event, at consent.Time) int {
	n, _ := slices.BinarySearchFunc(events, at+1, func(e consent.Event, at consent.Time) int {
		return cmp.Compare(e.OccurredAt, at)
	})
	return n
}

// decidedAt returns the time of the consent or the opt-out behind a reason, or 0.
func decidedAt(reason consent.Reason, p *consent.Permission, r consent.Record) consent.Time {
	switch reason {
	case consent.ReasonErased:
		return r.ErasedAt()
	case consent.ReasonSuppressed:
		return r.SuppressedAt()
	case consent.ReasonRestricted:
		return r.RestrictedAt()
	case consent.ReasonObjectedMarketing:
		return max(r.Mark(consent.MarkObjectedMarketing, p), r.Mark(consent.MarkObjectedProfiling, p))
	case consent.ReasonUndeliverable:
		return r.Mark(consent.MarkUndeliverable, p)
	case consent.ReasonWithdrawn:
		return r.Mark(consent.MarkWithdrawn, p)
	case consent.ReasonRefused:
		return r.Mark(consent.MarkRefused, p)
	case consent.ReasonObjected:
		return r.Mark(consent.MarkObjectedProcessing, p)
	case consent.ReasonConsent, consent.ReasonPending, consent.ReasonUnconfirmed,
		consent.ReasonExpired, consent.ReasonDormant, consent.ReasonNoticeOutdated:
		return r.Consent(p).Since
	}
	return 0
}

// judgeUses returns the uses that weren't allowed, by event, with the reason for one permission.
func (t *Tenant) judgeUses(
	ctx context.Context, s *Subject, denials []*consentv1.Event,
) (map[*consentv1.RecordedEvent]*Verdict, error) {
	uses := slices.DeleteFunc(counting(s.Events), func(e *consentv1.RecordedEvent) bool {
		return e.GetEvent().GetKind() != consentv1.EventKind_EVENT_KIND_USED
	})
	if len(uses) == 0 {
		return nil, nil
	}
	slices.SortStableFunc(uses, func(a, b *consentv1.RecordedEvent) int {
		return cmp.Compare(timeOf(a.GetEvent().GetOccurredAt()), timeOf(b.GetEvent().GetOccurredAt()))
	})
	j, err := t.newJudge(ctx, s, denials)
	if err != nil {
		return nil, err
	}
	times := make([]consent.Time, len(uses))
	for i, e := range uses {
		times[i] = timeOf(e.GetEvent().GetOccurredAt())
	}
	if err := j.bind(ctx, t, times...); err != nil {
		return nil, err
	}
	// known is a permission's latest verdict, with the number of events and the policy behind it.
	type known struct {
		*Verdict
		events  int
		version int64
	}
	latest, denied := map[string]known{}, map[*consentv1.RecordedEvent]*Verdict{}
	for i, e := range uses {
		version, isLater := j.versionAt(times[i])
		for _, permission := range e.GetEvent().GetScope().GetPermissions() {
			last, now := latest[permission], known{nil, before(j.events, times[i]), version.GetVersion()}
			p := j.bound[now.version].Permission(permission)
			if p != nil && last.Verdict != nil && last.events == now.events && last.version == now.version &&
				(last.next == 0 || times[i] < last.next) && last.Reason != consent.ReasonDormant &&
				!p.Once && last.ByLaterRules == isLater {
				again := *last.Verdict
				again.At = times[i].Std()
				now.Verdict = &again
			} else if now.Verdict, err = t.judgeUse(ctx, j, permission, times[i]); err != nil {
				return nil, err
			}
			latest[permission] = now
			if now.Verdict != nil && !now.Allowed && denied[e] == nil {
				denied[e] = now.Verdict
			}
		}
	}
	return denied, nil
}

// judgeUse returns the verdict on a use. It asks the server about a linked id, because only the
// server has the facts that are recorded under the other ids.
func (t *Tenant) judgeUse(
	ctx context.Context, j *judge, permission string, at consent.Time,
) (*Verdict, error) {
	v := j.verdict(permission, at, widest)
	if v == nil || !v.Allowed && !isOfMinor(v.Reason) || j.subject.Record.GetLinkedAt() == nil {
		return v, nil
	}
	answers, err := t.answersAt(ctx, j, at,
		&consentv1.ExplainRequest{Permissions: []string{permission}})
	if err != nil { // the server has no past answer after an erasure, or for a long history
		return v, ctx.Err()
	}
	v = j.verdict(permission, at, widest) // now with the facts of linked ids
	if today := answers[0].today(); today.reason() != v.Reason {
		v.Allowed, v.Reason, v.Since = isAllowed(today.best()), today.reason(), time.Time{}
	}
	v.Unclear = answers[0].Unclear
	return v, nil
}

// AnswersInHindsight returns the answers for a past time, and the version of the policy behind
// them. Before the first policy, the newest one decides by everything that is recorded today about
// that time. There are no answers if entries of that time have been removed since.
func (t *Tenant) AnswersInHindsight(
	ctx context.Context, f *File, at time.Time,
) (answers []Answer, version int64, err error) {
	j, err := t.newJudge(ctx, &f.Subjects[0], f.otherDenials(0))
	if err != nil || len(j.policies) == 0 {
		return nil, 0, err
	}
	when := consent.TimeOf(at)
	if err := j.bind(ctx, t, when); err != nil {
		return nil, 0, err
	}
	policy, _ := j.versionAt(when)
	question := &consentv1.ExplainRequest{WithLinkedIds: true}
	for _, further := range f.Subjects[1:] {
		question.AlsoKnownAs = append(question.AlsoKnownAs, further.ID)
	}
	if answers, err = t.answersAt(ctx, j, when, question); errors.Is(err, consent.ErrPastUnknown) {
		err = nil
	}
	return answers, policy.GetVersion(), err
}

// answersAt returns the server's answers to a question about the judge's subject at a past time.
// It completes the question, and returns consent.ErrPastUnknown.
func (t *Tenant) answersAt(
	ctx context.Context, j *judge, at consent.Time, question *consentv1.ExplainRequest,
) ([]Answer, error) {
	_, isLater := j.versionAt(at)
	question.Subject = j.subject.ID
	question.At = timestamppb.New(j.timeToAsk(at).Std())
	question.Consistency = t.Consistency
	question.OrNewestPolicy = isLater

	answers, _, err := t.Answers(ctx, question)
	if isLater && errors.Is(err, client.ErrInvalid) {
		return nil, consent.ErrPastUnknown // the server is too old for a time before its policy
	}
	if err != nil {
		return nil, err
	}

	isDenied := func(a Answer) bool { return !isAllowed(a.today().best()) }
	if j.subject.Record.GetLinkedAt() != nil && slices.ContainsFunc(answers, isDenied) {
		if err := t.readLinkedFacts(ctx, j, question); err != nil {
			return nil, err
		}
	}

	for i := range answers {
		if isLater {
			// No check was answered then. An older server has the answer only as a hindsight.
			answers[i] = answers[i].today()
			answers[i].ByLaterRules = true
		}
		j.markAge(&answers[i], at)
	}
	return answers, nil
}

// timeToAsk returns the time to ask the server about. At the time of a use it is a millisecond
// earlier, because that use would renew a dormant consent, or end a consent for one use. The time
// stays if that millisecond would also lose another event, or the policy.
func (j *judge) timeToAsk(at consent.Time) consent.Time {
	hasEventAt := func(events []consent.Event) bool {
		return before(events, at-1) != before(events, at)
	}
	version, _ := j.versionAt(at)
	if hasEventAt(j.uses) && !hasEventAt(j.events) && timeOf(version.GetPutAt()) != at {
		return at - 1
	}
	return at
}

// markAge notes in a past answer that the age denies, and whether that is unclear. The judge's
// verdict is used only if it rests on the server's reason.
func (j *judge) markAge(answer *Answer, at consent.Time) {
	reason := consent.Reason(answer.today().Widest.GetReason())
	verdict := j.verdict(answer.Permission, at, widest)
	if verdict != nil && isOfMinor(verdict.Reason) && verdict.explanation.Decision.Reason == reason {
		answer.Unclear = verdict.Unclear
		answer.byAge = !isOfMinor(reason)
	}
}

// readLinkedFacts gives the judge the dates of birth and countries under linked ids that decide a
// question, and a guardian's refusal beside such a date. No other call has them, because consentd
// doesn't know these ids by name.
func (t *Tenant) readLinkedFacts(ctx context.Context, j *judge, r *consentv1.ExplainRequest) error {
	r.Tenant, r.SimilarGoods, r.SubjectType = t.Name, true, consentv1.SubjectType_SUBJECT_TYPE_BUSINESS
	reply, err := t.explain(ctx, r)
	j.elsewhere, j.linked = nil, nil
	for _, x := range reply.GetExplanations() {
		events := slices.Concat(x.GetDecidedBy(), x.GetOtherEventsInHindsight())
		for _, by := range events {
			if e := EventOf(by.GetEvent()); isRefusal(e) && by.GetPseudonym() != "" &&
				slices.ContainsFunc(events, func(other *consentv1.PersonEvent) bool {
					return other.GetPseudonym() == by.GetPseudonym() &&
						other.GetEvent().GetAttributes().GetBirthDate() != ""
				}) {
				e.Attributes = consent.Attributes{GuardianAuthorised: new(false)}
				j.linked = append(j.linked, e)
			}
			if e, a := by.GetEvent(), by.GetEvent().GetAttributes(); by.GetPseudonym() != "" && a != nil {
				e.Attributes, e.Scope = &consentv1.Attributes{BirthDate: a.BirthDate, Country: a.Country}, nil
				j.elsewhere = append(j.elsewhere, &consentv1.RecordedEvent{Event: e, Stamp: by.GetStamp()})
				j.linked = append(j.linked, EventOf(e))
			}
		}
	}
	slices.SortStableFunc(j.linked, byTime)
	return err
}

func byTime(a, b consent.Event) int { return cmp.Compare(a.OccurredAt, b.OccurredAt) }

// LearnedLater returns the events of a history that are dated after a time, and have facts that
// were already true then: see consent.LearnedLater.
func LearnedLater(
	events []*consentv1.RecordedEvent, at time.Time,
) (learned []*consentv1.RecordedEvent) {
	events = counting(events)
	history := make([]consent.Event, len(events))
	for i, e := range events {
		history[i] = EventOf(e.GetEvent())
	}
	for i := range consent.LearnedLater(history, consent.TimeOf(at)) {
		learned = append(learned, events[i])
	}
	return learned
}

// Versions returns all versions of the policy without their documents, newest first.
func (t *Tenant) Versions(ctx context.Context) (all []*consentv1.Policy, err error) {
	policies := consentv1.NewPolicyServiceClient(t.Client.Conn())
	r := &consentv1.ListPoliciesRequest{Tenant: t.Name, PageSize: pageSize}
	for more := true; more; more = r.GetPageToken() != "" {
		reply, err := Ask(ctx, t.Client, policies.ListPolicies, r)
		if err != nil {
			return nil, err
		}
		all, r.PageToken = append(all, reply.GetPolicies()...), reply.GetNextPageToken()
	}
	return all, nil
}

// ReadPolicy returns a version of the policy; 0 is the newest.
func (t *Tenant) ReadPolicy(ctx context.Context, version int64) (*consent.Policy, error) {
	reply, err := Ask(ctx, t.Client, consentv1.NewPolicyServiceClient(t.Client.Conn()).GetPolicy,
		&consentv1.GetPolicyRequest{Tenant: t.Name, Version: version})
	if err != nil {
		return nil, err
	}
	parsed, err := consent.ParsePolicy([]byte(reply.GetPolicy().GetDocument()))
	if err != nil {
		return nil, fmt.Errorf("version %d of the policy needs a later release of consentd: %w",
			version, err)
	}
	return parsed, nil
}
