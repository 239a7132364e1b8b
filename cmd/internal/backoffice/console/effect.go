package console

import (
	"slices"
	"time"

	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/internal/api/answerdiff"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// effect describes what a form's write does, according to the server. The preview and the result
// page share it.
type effect struct {
	Words     *people.Renderer
	Reply     *consentv1.WriteEventsResponse
	Entries   []people.EventText
	Move      *moveData // nil for other forms
	Changes   []changes
	Missing   []missing
	Remaining []people.AnswerText // see stillAllowed
	Later     []laterConsent
	Caveat    *caveat // nil if the request is met, at least in part
	// EndsLinked is set if the write ends a restriction under an id that has links.
	EndsLinked bool
	// SpendsProof is set if the server takes a later event with the same ticket for a replay.
	SpendsProof bool
	// LacksFacts is set if a failed lookup leaves open what the write has done.
	LacksFacts bool
}

// laterConsent is a consent that overrides an opt-out, because it is newer.
type laterConsent struct {
	Permission  string
	IsElsewhere bool // it was given under another id of the person
}

// OffersLetter reports whether the write can be confirmed in a letter. A letter covers one id, and
// a move concerns two.
func (e effect) OffersLetter() bool { return e.Caveat == nil && e.Move == nil && !e.LacksFacts }

// findings holds what a form looked up before its write, and the record no longer shows afterwards.
type findings struct {
	outdated              []string // see findOutdated
	isRestrictedElsewhere bool     // a restriction was recorded under a linked id
}

// findings returns the findings in the form's fields.
func (r *request) findings() findings {
	return findings{
		outdated:              r.PostForm["outdated"],
		isRestrictedElsewhere: r.PostForm.Get("restricted") == restrictedElsewhere,
	}
}

// describeEffect describes a write or its dry run. events have their final times. record is the
// person's current record, or nil if it is unknown. isPreview is set for a dry run.
func (r *request) describeEffect(
	events []*consentv1.Event, reply *consentv1.WriteEventsResponse,
	record *consentv1.SubjectRecord, found findings, isPreview bool,
) effect {
	words := r.words(0)
	asked := askedFor(events)
	e := effect{
		Words:     words,
		Reply:     reply,
		Entries:   r.describeEntries(words, events),
		Move:      r.describeMove(words, events, reply.GetComparison()),
		Changes:   describeChanges(words, events, reply.GetComparison()),
		Missing:   findMissing(words, reply, asked, found.outdated),
		Remaining: stillAllowed(words, reply, asked),
	}

	for _, later := range reply.GetLaterConsents() {
		e.Later = append(e.Later, laterConsent{Permission: later.GetPermission()})
	}
	if isOptOut(asked) && record.GetLinkedAt() != nil {
		var pending *consentv1.Comparison
		if isPreview {
			pending = reply.GetComparison()
		}
		e.LacksFacts = r.addLinked(&e, asked, pending) != nil
	}

	overridesBlock := isConsent(asked) || people.EventOf(asked).Kind.EndsDenial()
	e.SpendsProof = overridesBlock && asked.GetEvidence().GetReference() != ""

	endsRestriction := asked.GetKind() == consentv1.EventKind_EVENT_KIND_UNRESTRICTED
	e.EndsLinked = endsRestriction && record.GetLinkedAt() != nil

	// The link of a move always applies.
	if e.Move == nil {
		e.Caveat = e.findCaveat(asked, record, found)
	}
	return e
}

// describeEntries describes a form's events, and names any other id that they are about.
func (r *request) describeEntries(
	words *people.Renderer, events []*consentv1.Event,
) (entries []people.EventText) {
	for _, ev := range events {
		entry := words.Event(&consentv1.RecordedEvent{Event: ev})
		if ev.GetSubject() != r.who.ID {
			entry.Text = ev.GetSubject() + ": " + entry.Text
		}
		entries = append(entries, entry)
	}
	return entries
}

// askedFor returns the event that the person asked for. A consent follows its revocations.
func askedFor(events []*consentv1.Event) *consentv1.Event { return events[len(events)-1] }

// isOptOut reports whether a form's event is an opt-out other than an erasure.
func isOptOut(e *consentv1.Event) bool {
	return e.GetKind() == consentv1.EventKind_EVENT_KIND_WITHDRAWN ||
		e.GetKind() == consentv1.EventKind_EVENT_KIND_OBJECTED
}

// repeatsReference reports whether the server has ignored an event because of its reference.
func repeatsReference(reply *consentv1.WriteEventsResponse) bool {
	return slices.ContainsFunc(reply.GetIgnoredConsents(), func(c *consentv1.IgnoredConsent) bool {
		return c.GetCause() == consentv1.IgnoredCause_IGNORED_CAUSE_ENDED_REFERENCE ||
			c.GetCause() == consentv1.IgnoredCause_IGNORED_CAUSE_REUSED_REFERENCE
	})
}

// findCaveat returns the reason why the event that the person asked for falls short, or nil. A
// repeated opt-out changes nothing, but is in effect.
func (e *effect) findCaveat(
	asked *consentv1.Event, record *consentv1.SubjectRecord, found findings,
) *caveat {
	switch {
	case len(e.Reply.GetStillRetracted()) > 0:
		return sameAsCorrected
	case repeatsReference(e.Reply) && asked.GetKind() != consentv1.EventKind_EVENT_KIND_CONFIRMED:
		return proofUsedBefore
	}

	isSuperseded := !slices.ContainsFunc(e.Reply.GetEffects(), func(one consentv1.Effect) bool {
		return one != consentv1.Effect_EFFECT_SUPERSEDED
	})

	switch asked.GetKind() {
	case consentv1.EventKind_EVENT_KIND_UNRESTRICTED:
		isOlder := !restrictedAt(record).Before(asked.GetOccurredAt().AsTime())
		if isOlder || e.leavesRestricted() {
			return restrictionIsNewer
		}
		if found.isRestrictedElsewhere {
			return endsOnlyHere
		}

	case consentv1.EventKind_EVENT_KIND_RESTRICTED:
		if isSuperseded && !e.leavesRestricted() {
			return laterEntryApplies
		}

	case consentv1.EventKind_EVENT_KIND_GRANTED:
		if e.allowsNothing(asked) {
			return staysDenied
		}

	case consentv1.EventKind_EVENT_KIND_CONFIRMED:
		if e.allowsNothing(asked) {
			return confirmsNothing
		}

	case consentv1.EventKind_EVENT_KIND_WITHDRAWN, consentv1.EventKind_EVENT_KIND_OBJECTED:
		if !e.stopsNothing(asked) {
			return nil
		}
		if len(e.Later) > 0 {
			return laterConsentApplies
		}
		return staysAllowed

	case consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET, consentv1.EventKind_EVENT_KIND_DELIVERABLE:
		if isSuperseded {
			return laterEntryApplies
		}
	}
	return nil
}

// caveat explains why a recorded write doesn't do what the person asked for.
type caveat struct{ Heading, Why phrase }

// noEffect returns the caveat of a write that changes neither current nor past decisions.
func noEffect(english, german string) *caveat {
	return &caveat{phrase{"This has no effect", "Das hat keine Wirkung"}, phrase{english, german}}
}

var (
	sameAsCorrected = noEffect(
		"The same entry was marked as wrong. If it is right, record it with another ticket or "+
			"file.",
		"Derselbe Eintrag wurde als falsch markiert. Wenn er stimmt, bitte mit einem anderen "+
			"Ticket oder Aktenzeichen erfassen.",
	)
	correctedSince = noEffect(
		"This entry has since been marked as wrong.",
		"Dieser Eintrag wurde inzwischen als falsch markiert.",
	)
	proofUsedBefore = noEffect(
		"This ticket or file was already used, so this counts as a repeat of the old request. If "+
			"it is new, enter its own ticket or file.",
		"Dieses Ticket oder Aktenzeichen wurde schon verwendet. Deshalb gilt das als Wiederholung "+
			"des alten Anliegens. Ist es neu, bitte sein eigenes Ticket oder Aktenzeichen angeben.",
	)
	restrictionIsNewer = noEffect(
		"The data stays restricted, because the restriction is newer than this end. A day "+
			"without a time counts from 00:00. If the restriction ended later, enter the time "+
			"of day, or leave the day empty.",
		"Die Daten bleiben eingeschränkt, weil die Einschränkung neuer ist als dieses Ende. Ein "+
			"Tag ohne Uhrzeit gilt ab 00:00. Endete sie später, bitte die Uhrzeit angeben oder "+
			"den Tag leer lassen.",
	)
	confirmsNothing = noEffect(
		"A confirmation needs an earlier consent that still applies. A day without a time counts "+
			"from 00:00: for a consent of the same day, enter the time of day, or leave the day "+
			"empty.",
		"Eine Bestätigung braucht eine frühere Einwilligung, die noch gilt. Ein Tag ohne Uhrzeit "+
			"gilt ab 00:00: bei einer Einwilligung vom selben Tag bitte die Uhrzeit angeben oder "+
			"den Tag leer lassen.",
	)
	staysDenied = noEffect(
		"What the person asked for stays denied, for the reason below.",
		"Was die Person möchte, ist weiter nicht erlaubt. Der Grund steht unten.",
	)

	laterEntryApplies = &caveat{
		Heading: phrase{"A later entry overrides this", "Ein späterer Eintrag geht vor"},
		Why: phrase{
			"It applies only until that entry in the history. If this came after it, enter the " +
				"time of day, or leave the day empty.",
			"Es gilt nur bis zu jenem Eintrag im Verlauf. Kam es erst danach, bitte die Uhrzeit " +
				"angeben oder den Tag leer lassen.",
		},
	}
	laterConsentApplies = &caveat{
		Heading: phrase{
			"A later consent overrides this opt-out",
			"Eine spätere Einwilligung geht diesem Widerspruch vor",
		},
		Why: phrase{
			"The opt-out belongs in the history all the same: it applies to the time before " +
				"that consent, and to whatever the consent doesn't cover.",
			"Der Widerspruch gehört trotzdem in den Verlauf: er gilt für die Zeit vor dieser " +
				"Einwilligung und für alles, was sie nicht umfasst.",
		},
	}
	staysAllowed = &caveat{
		Heading: phrase{"The opt-out doesn't stop this", "Der Widerspruch beendet das nicht"},
		Why: phrase{
			"What the person opted out of stays allowed, for the reason below.",
			"Was die Person nicht mehr möchte, bleibt erlaubt. Der Grund steht unten.",
		},
	}
	endsOnlyHere = &caveat{
		Heading: phrase{
			"The restriction ends only under this id",
			"Die Einschränkung endet nur unter dieser Kennung",
		},
		Why: phrase{
			"It was recorded under another id of this person, and this entry doesn't end it " +
				"under the other ids. Find that id in your customer records, and end it " +
				"there, too.",
			"Sie wurde unter einer anderen Kennung dieser Person erfasst, und unter den anderen " +
				"Kennungen beendet dieser Eintrag sie nicht. Bitte jene Kennung der Kundendatei " +
				"entnehmen und die Einschränkung auch dort beenden.",
		},
	}
)

// leavesRestricted reports whether a restriction denies something under the page's id after the
// write.
func (e *effect) leavesRestricted() bool {
	subjects := e.Reply.GetComparison().GetSubjects()
	return len(subjects) > 0 &&
		slices.ContainsFunc(subjects[0].GetAnswers(), func(a *consentv1.ComparedAnswer) bool {
			return a.GetAfter().GetReason() == consentv1.Reason_REASON_RESTRICTED
		})
}

// allowsNothing reports whether a consent or a confirmation changes no decision, and each of its
// permissions stays denied for another reason than a pending double opt-in.
func (e *effect) allowsNothing(ev *consentv1.Event) bool {
	isPending := func(lack missing) bool { return lack.Why == "" }
	areAllDenied := len(e.Missing) > 0 && len(e.Missing) == len(ev.GetScope().GetPermissions())
	return areAllDenied && len(e.Changes) == 0 && !slices.ContainsFunc(e.Missing, isPending)
}

// stopsNothing reports whether an opt-out changes no decision, and leaves something allowed that it
// was meant to stop.
func (e *effect) stopsNothing(optOut *consentv1.Event) bool {
	// A retry changes no decision even if its first attempt did, so check the named permissions.
	isStopped := func(permission string) bool { return !e.spares(permission) }
	return len(e.Remaining)+len(e.Later) > 0 && len(e.Changes) == 0 &&
		!slices.ContainsFunc(optOut.GetScope().GetPermissions(), isStopped)
}

// spares reports whether the pages list a permission as allowed despite the opt-out.
func (e *effect) spares(permission string) bool {
	remains := func(a people.AnswerText) bool { return a.Permission == permission }
	isLater := func(c laterConsent) bool { return c.Permission == permission }
	return slices.ContainsFunc(e.Remaining, remains) || slices.ContainsFunc(e.Later, isLater)
}

// restrictedAt returns the time of the newest restriction under the record's id or a linked one, or
// the zero time.
func restrictedAt(record *consentv1.SubjectRecord) (at time.Time) {
	if own := record.GetRestrictedAt(); own != nil {
		at = own.AsTime()
	}
	for _, mark := range record.GetLinkedDenials() {
		if isRestriction(mark) && mark.GetAt().AsTime().After(at) {
			at = mark.GetAt().AsTime()
		}
	}
	return at
}

func isRestriction(mark *consentv1.Mark) bool {
	return mark.GetKind() == consentv1.EventKind_EVENT_KIND_RESTRICTED
}

// stillAllowed returns the permissions that an opt-out names, but leaves allowed, such as those on
// a contract. It omits permissions with a later consent, which the page lists separately.
func stillAllowed(
	words *people.Renderer, reply *consentv1.WriteEventsResponse, ev *consentv1.Event,
) (list []people.AnswerText) {
	subjects := reply.GetComparison().GetSubjects()
	if !people.EventOf(ev).IsDenial() || len(subjects) == 0 {
		return nil
	}

	for _, a := range subjects[0].GetAnswers() {
		name := a.GetPermission()
		_, widest := answerdiff.Widest(a)
		isNamed := slices.Contains(ev.GetScope().GetPermissions(), name)
		isAllowed := a.GetAfter().GetAllowed() || widest.GetAllowed()
		hasLaterConsent := slices.ContainsFunc(reply.GetLaterConsents(),
			func(later *consentv1.LaterConsent) bool { return later.GetPermission() == name })

		if isNamed && isAllowed && !hasLaterConsent {
			answer := people.Answer{Permission: name, Usual: a.GetAfter(), Widest: widest}
			list = append(list, words.Answer(answer))
		}
	}
	return list
}

// changes lists the decisions that a write changes for one of a person's ids.
type changes struct {
	ID      string // empty for linked ids, which are stored only as pseudonyms
	IDs     int    // number of ids with these changes; only linked ids are grouped
	Answers []change
}

type change struct{ Before, After people.AnswerText }

// describeChanges returns the changed decisions for each of a person's ids. Unnamed linked ids with
// identical changes are grouped. A new reason for the same decision doesn't count as a change.
func describeChanges(
	words *people.Renderer, events []*consentv1.Event, compared *consentv1.Comparison,
) (list []changes) {
	for _, s := range compared.GetSubjects() {
		next := changes{ID: s.GetSubject(), IDs: 1}
		for _, a := range s.GetAnswers() {
			widestBefore, widestAfter := answerdiff.Widest(a)
			c := change{
				words.Answer(people.Answer{
					Permission: a.GetPermission(),
					Usual:      a.GetBefore(),
					Widest:     widestBefore,
				}),
				words.Answer(people.Answer{
					Permission: a.GetPermission(),
					Usual:      a.GetAfter(),
					Widest:     widestAfter,
				}.After(events, s.GetSubject())),
			}
			if c.Before.Allowed != c.After.Allowed || c.Before.Partly != c.After.Partly {
				next.Answers = append(next.Answers, c)
			}
		}

		same := slices.IndexFunc(list, func(c changes) bool {
			return c.ID == "" && next.ID == "" && slices.Equal(c.Answers, next.Answers)
		})
		switch {
		case next.Answers == nil:
		case same >= 0:
			list[same].IDs++
		default:
			list = append(list, next)
		}
	}
	return list
}

// explainDenials replaces the reasons for the denials that a write ends with those on the id's own
// page. Only the history tells a given-up address from a bounce. If the lookup fails, the general
// reasons stay.
func (r *request) explainDenials(words *people.Renderer, of changes) {
	endsDenial := func(c change) bool { return !c.Before.Allowed && c.After.Allowed }
	if of.ID == "" || !slices.ContainsFunc(of.Answers, endsDenial) {
		return
	}
	file, err := r.tenant().Read(r.Context(), of.ID)
	if err != nil {
		return
	}

	reasons := map[string]string{}
	for _, answer := range file.Subjects[0].Answers {
		if text := words.Answer(answer); !text.Allowed {
			reasons[answer.Permission] = text.Why
		}
	}
	for i, c := range of.Answers {
		if why, found := reasons[c.Before.Permission]; found && endsDenial(c) {
			of.Answers[i].Before.Why = why
		}
	}
}
