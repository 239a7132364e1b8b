package rules

import (
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/version"
	"pgregory.net/rapid"
)

// This file provides the generators of policies, histories, requests and times for all property
// tests. Times come from a small set, so that they often fall exactly on a deadline.

const genDay = consent.Time(24 * time.Hour / time.Millisecond)

var (
	genStart = consent.TimeOf(time.Date(2024, time.March, 1, 9, 0, 0, 0, time.UTC))
	genKinds = map[string]event.ChannelKind{
		"newsletter/email": event.KindEmail, "newsletter/phone": event.KindPhone,
		"newsletter/post": event.KindPost, "ads/web": event.KindWeb, "ads/push": event.KindPush,
		"ads/email": event.KindEmail, "ads/post": event.KindPost, "crm": event.KindNone,
	}
	genPermissions = []string{"newsletter/email", "newsletter/phone", "newsletter/post", "ads/web",
		"ads/push", "ads/email", "ads/post", "crm"}
	genPurposes = []string{"newsletter", "ads", "crm"}
	genChannels = []string{"email", "phone", "post", "web", "push"}
	genBases    = []consent.Basis{
		consent.BasisConsent, consent.BasisExistingCustomer, consent.BasisLegitimateInterest,
		consent.BasisPresumedConsent, consent.BasisContract, consent.BasisLegalObligation,
		consent.BasisVitalInterest, consent.BasisPublicTask,
	}
)

// genContext is the context in which generated histories are folded.
var genContext = func() FoldContext {
	names, err := (*event.Names)(nil).AddScope(event.Scope{
		Permissions: append(slices.Clone(genPermissions), genPurposes...), Purposes: genPurposes,
		Channels: genChannels,
	})
	if err != nil {
		panic(err)
	}
	return FoldContext{Tenant: 3, Names: names, Index: 77, Rules: version.NewestRules}
}()

// genSameAddress returns the scope IDs of all direct marketing over the same kind of channel as p.
func genSameAddress(p *policy.Permission) []policy.ScopeID {
	one := *p
	one.DirectMarketing, one.Bases = true, []consent.Basis{consent.BasisExistingCustomer}
	return (&policy.Policy{Permissions: []policy.Permission{one}}).WithNames(nil, genContext.Names).
		Permissions[0].SameAddress
}

func genBound(name string) *policy.Permission {
	p := &policy.Permission{Name: name, ID: genContext.Names.ID(event.PermissionName, name),
		Kind: genKinds[name]}
	p.PurposeID, p.ChannelID = genContext.Names.Parts(p.ID)
	_, p.Purpose = genContext.Names.Name(p.PurposeID)
	if p.ChannelID != 0 {
		_, p.Channel = genContext.Names.Name(p.ChannelID)
	}
	return p
}

// scenario holds a permission, a subject's history in arrival order, and a request.
type scenario struct {
	p       *policy.Permission
	history []event.Event
	q       Question
	now     consent.Time
}

func (s scenario) record() Record { return FoldHistory(s.history, genContext) }

func (s scenario) decide() consent.Decision { return Decide(s.p, s.record(), s.q, s.now) }

// with returns the scenario with one more event.
func (s scenario) with(e event.Event) scenario {
	s.history = append(slices.Clone(s.history), e)
	return s
}

// last returns a time after every event and after the signal's timestamp.
func (s scenario) last() consent.Time {
	last := max(genStart, s.q.Signal.At)
	for _, e := range s.history {
		last = max(last, e.OccurredAt)
	}
	return last + 1
}

func drawScenario(t *rapid.T) scenario {
	p := drawPermission(t)
	history := drawScenarioHistory(t, p)
	if oneIn(t, 6, "recorded signal") {
		p.HonoursGPC = true
		day := rapid.IntRange(0, 25).Draw(t, "day of the signal")
		named := rapid.SampledFrom(genPermissions).Draw(t, "permission of the signal")
		history = append(history, signalOn(day, named)...)
	}

	s := scenario{p, history, drawQuestion(t), drawNow(t)}
	s.q.Signal = drawSignal(t)
	return s
}

// drawSignal generates either an empty signal or a signal whose timestamp may coincide with an
// event.
func drawSignal(t *rapid.T) (s Signal) {
	if !oneIn(t, 3, "signal") {
		return s
	}
	s.Kind = rapid.SampledFrom([]SignalKind{
		SignalGiven, SignalGiven, SignalGiven, SignalGiven, SignalRefused, SignalObjected,
		SignalInvalid,
	}).Draw(t, "kind of signal")
	if s.Kind == SignalGiven {
		s.At = genStart + consent.Time(rapid.Int64Range(0, 25).Draw(t, "answered on day"))*genDay
		if oneIn(t, 3, "ages") {
			s.Until = s.At + 13*genDay
		}
	}
	return s
}

// oneIn returns true with probability 1/n.
func oneIn(t *rapid.T, n int, label string) bool { return rapid.IntRange(1, n).Draw(t, label) == n }

func oneInText(t *rapid.T, n int, label string) string {
	if oneIn(t, n, label) {
		return label
	}
	return ""
}

func drawPermission(t *rapid.T) *policy.Permission {
	p := genBound(rapid.SampledFrom(genPermissions).Draw(t, "permission"))
	for field, value := range reflect.ValueOf(p).Elem().Fields() { // includes fields not set below
		if value.Kind() == reflect.Bool {
			value.SetBool(oneIn(t, 12, field.Name))
		}
	}
	p.Bases = drawBases(t)
	p.DirectMarketing = rapid.Bool().Draw(t, "direct marketing")
	p.MayBeMarketing = !p.DirectMarketing && p.Kind.IsOutbound() &&
		rapid.Bool().Draw(t, "not said")
	if p.DirectMarketing && rapid.Bool().Draw(t, "other marketing") {
		p.SameAddress = genSameAddress(p)
	}
	p.CustomerFor = int64(rapid.SampledFrom([]consent.Time{0, 0, 3 * genDay, 12 * genDay}).
		Draw(t, "customer for"))
	p.ProfilingForMarketing = oneIn(t, 4, "profiling")
	p.Unclassified = !isAdvertising(p) && !p.MayBeMarketing && oneIn(t, 3, "unclassified")
	p.TrustsRecord = false // no policy sets it
	p.ProfiledAdsOnline = oneIn(t, 8, "profiled ads")
	p.SignificantDecision = oneIn(t, 8, "significant decision")
	p.TerminalEquipment = oneIn(t, 6, "terminal equipment")
	p.StrictlyNecessary = rapid.Bool().Draw(t, "strictly necessary")
	p.NecessaryForContract = !oneIn(t, 4, "not necessary for contract")
	if p.SpecialCategory = oneIn(t, 6, "special category"); p.SpecialCategory {
		// Skip the consent basis, which requires explicit consent instead of an Article 9 ground in
		// the policy.
		for _, b := range genBases[1:] {
			p.Article9Ground[b] = oneInText(t, 2, "Art. 9(2)")
		}
	}
	p.ErasureExemption = oneInText(t, 3, "exempt from erasure")
	p.RestrictionExemption = oneInText(t, 4, "exempt from restriction")
	drawConsentTerms(t, p)
	p.NoticeAtCollect = !oneIn(t, 6, "no notice")
	p.Assessment = oneInText(t, 2, "assessment")
	p.Relationships = rapid.SampledFrom([]uint8{
		0, 0, 1 << event.RelationshipCustomer,
		1<<event.RelationshipCustomer | 1<<event.RelationshipFormerCustomer,
		1 << event.RelationshipNone,
	}).Draw(t, "relationships")
	p.PresumedGrounds = oneInText(t, 2, "presumed")
	p.Statute = oneInText(t, 2, "statute")
	p.OverridingGround = oneInText(t, 2, "overriding")
	p.Once, p.EndsWithContract = oneIn(t, 8, "once"), oneIn(t, 8, "ends with the contract")
	p.PushIsNoMail = rapid.Bool().Draw(t, "push is no mail")
	if p.DirectMarketing && p.Kind.IsOutbound() && oneIn(t, 3, "own lines") {
		p.MarketingLaw = drawMarketingLaw(t)
	}
	return p
}

// drawMarketingLaw generates marketing rules for some countries, and for people whose country is
// unknown.
func drawMarketingLaw(t *rapid.T) map[[2]byte]policy.MarketingLine {
	law := map[[2]byte]policy.MarketingLine{}
	for _, country := range [...][2]byte{{}, {'A', 'T'}, {'D', 'E'}} {
		bases := func(of string) (set uint16) {
			for _, b := range genBases[1:] {
				if policy.Advertises(b) && rapid.Bool().Draw(t, of) {
					set |= 1 << b
				}
			}
			return set
		}
		if !oneIn(t, 4, "no line") {
			law[country] = policy.MarketingLine{
				Consumers: bases("consumers"), Businesses: bases("businesses"), Source: "a law",
			}
		}
	}
	return law
}

func drawConsentTerms(t *rapid.T, p *policy.Permission) {
	p.ProofRequired = rapid.Bool().Draw(t, "proof required")
	p.DoubleOptIn = rapid.Bool().Draw(t, "double opt-in")
	days := func(n int, label string) int64 {
		return int64(rapid.SampledFrom([]consent.Time{0, 0, 3 * genDay, 12 * genDay}).
			Draw(t, label)) * int64(min(n, 1))
	}
	p.ConfirmByReference = oneIn(t, 4, "confirm by reference")
	p.ConfirmWithin = days(1, "confirm within")
	p.ExpiresAfter = days(1, "expires after")
	p.DormantAfter = days(1, "dormant after")
	p.NoticeMin = rapid.SampledFrom([]uint32{0, 1, 2, 2, 5}).Draw(t, "notice min")
	p.AnyAge = oneIn(t, 8, "any age")
	p.AgeOfConsent = rapid.SampledFrom([]uint8{0, 13, 16}).Draw(t, "age of consent")
	p.AgeByCountry = map[[2]byte]uint8{{'A', 'T'}: 14}
}

// drawBases generates a list of legal bases. If consent is included, it comes first, as in a
// policy.
func drawBases(t *rapid.T) []consent.Basis {
	if oneIn(t, 40, "no basis") {
		return nil
	}
	bases := rapid.SliceOfNDistinct(rapid.SampledFrom(genBases), 1, 4, rapid.ID[consent.Basis]).
		Draw(t, "bases")
	if i := slices.Index(bases, consent.BasisConsent); i > 0 {
		bases[0], bases[i] = bases[i], bases[0]
	}
	return bases
}

func drawQuestion(t *rapid.T) Question {
	return Question{
		SubjectType:  consent.SubjectType(rapid.IntRange(0, 2).Draw(t, "subject type")),
		SimilarGoods: rapid.Bool().Draw(t, "similar goods"),
	}
}

// drawNow draws a time near events and deadlines.
func drawNow(t *rapid.T) consent.Time {
	return genStart + consent.Time(rapid.Int64Range(0, 40).Draw(t, "day"))*genDay +
		consent.Time(rapid.Int64Range(-1, 1).Draw(t, "off by"))
}

// drawScenarioHistory generates up to 14 events in random order. The events fall on distinct days,
// except that a blocking event may share a timestamp with any event, and a grant with another
// grant. One history in four consists mostly of grants, to exceed the number that a record can
// store.
func drawScenarioHistory(t *rapid.T, p *policy.Permission) []event.Event {
	days := rapid.SliceOfNDistinct(rapid.Int64Range(0, 25), 0, 14, rapid.ID[int64]).Draw(t, "days")
	kinds := genEventKinds
	if oneIn(t, 4, "grants for the most part") {
		kinds = genGrantKinds
	}
	var history []event.Event
	for _, day := range days {
		at := genStart + consent.Time(day)*genDay
		e := drawScenarioEvent(t, p, kinds, at)
		if e.IsDenial() && len(history) > 0 && oneIn(t, 4, "tie") {
			e.OccurredAt = history[0].OccurredAt
		}
		if earlier := grantTimes(history); len(earlier) > 0 {
			switch {
			case e.Kind == event.Granted && !e.IsDenial() && oneIn(t, 5, "at the same instant"):
				e.OccurredAt = rapid.SampledFrom(earlier).Draw(t, "instant")
			case e.Kind == event.EvidenceAdded && rapid.Bool().Draw(t, "of an earlier grant"):
				e.GrantAt = rapid.SampledFrom(earlier).Draw(t, "grant at")
			}
		}
		history = append(history, e)
	}
	return history
}

func grantTimes(history []event.Event) []consent.Time {
	var times []consent.Time
	for _, e := range history {
		if e.Kind == event.Granted {
			times = append(times, e.OccurredAt)
		}
	}
	return times
}

var genEventKinds = []event.Kind{
	event.Granted, event.Granted, event.Granted, event.Granted, event.Granted, event.Confirmed,
	event.Confirmed, event.EvidenceAdded, event.EvidenceAdded, event.AttributesSet,
	event.AttributesSet, event.Requested, event.Refused, event.Withdrawn, event.Objected,
	event.ObjectionLifted, event.Invalidated, event.Used, event.Suppressed, event.Unsuppressed,
	event.Undeliverable, event.Deliverable, event.Restricted, event.Unrestricted,
	event.GroundsRecorded, event.Erased,
}

var genGrantKinds = []event.Kind{
	event.Granted, event.Granted, event.Granted, event.Granted, event.Granted, event.Granted,
	event.Granted, event.Confirmed, event.EvidenceAdded, event.EvidenceAdded, event.AttributesSet,
	event.Objected, event.Withdrawn,
}

// drawScenarioEvent draws an event. Events that make an ALLOW likely are more frequent.
func drawScenarioEvent(
	t *rapid.T, p *policy.Permission, kinds []event.Kind, at consent.Time,
) event.Event {
	e := event.Event{Kind: rapid.SampledFrom(kinds).Draw(t, "kind"), OccurredAt: at}
	switch e.Kind {
	case event.Granted, event.Requested, event.Confirmed, event.EvidenceAdded, event.Used:
		e.Scope.Permissions = []string{p.Name}
		if oneIn(t, 6, "another permission") {
			e.Scope.Permissions = drawNames(t, 1, genPermissions)
		}
	case event.Suppressed, event.Unsuppressed, event.Restricted, event.Unrestricted,
		event.AttributesSet, event.Erased:
	default:
		e.Scope = drawScope(t, p)
	}
	switch e.Kind {
	case event.Granted:
		e.Evidence, e.Terms = drawProof(t), drawGrantTerms(t, at)
	case event.Confirmed, event.Used:
		if rapid.Bool().Draw(t, "names a form") {
			e.Evidence.Reference = drawReference(t)
		}
		if e.Kind == event.Used && oneIn(t, 3, "dormant") {
			e.Dormant = e.Scope.Permissions[:1]
		}
		// The reference implementation doesn't model confirmations of other permissions.
		if e.Kind == event.Confirmed && slices.Equal(e.Scope.Permissions, []string{p.Name}) {
			e.Evidence.Method = rapid.SampledFrom([]event.Method{
				event.MethodWebForm, event.MethodEmail,
			}).Draw(t, "method")
		}
	case event.EvidenceAdded:
		// Validate rejects added evidence with MethodPreTicked.
		if e.Evidence = drawProof(t); e.Evidence.Method == event.MethodPreTicked {
			e.Evidence.Method = event.MethodPaper
		}
		if oneIn(t, 3, "names its grant") {
			e.GrantAt = genStart +
				consent.Time(rapid.Int64Range(0, 25).Draw(t, "grant of day"))*genDay
		}
	case event.Objected, event.ObjectionLifted:
		e.Objection = event.ObjectionKind(rapid.IntRange(0, 3).Draw(t, "objection"))
	case event.AttributesSet:
		e.Attributes = drawLikelyAttributes(t)
		if oneIn(t, 3, "with a reference") {
			e.Evidence.Reference = rapid.SampledFrom([]string{"letters/1", "letters/2"}).
				Draw(t, "reference")
		}
		if answer := e.Attributes.GuardianAuthorised; answer != nil &&
			oneIn(t, 3, "for a permission") {
			e.Attributes = event.Attributes{GuardianAuthorised: answer}
			e.Scope.Permissions = drawNames(t, 1, []string{p.Name, "crm"})
		}
	}
	e.Stamped = !e.IsDenial() && e.GrantAt == 0 && oneIn(t, 4, "without a time of its own")
	e.Unique = e.MayBeUnique() && !oneIn(t, 3, "with a shared reference")
	return e
}

func drawScope(t *rapid.T, p *policy.Permission) event.Scope {
	switch rapid.IntRange(0, 5).Draw(t, "scope") {
	case 0, 1:
		return event.Scope{Permissions: []string{p.Name}}
	case 2:
		if oneIn(t, 3, "written as a permission") {
			return event.Scope{Permissions: []string{p.Purpose}}
		}
		return event.Scope{Purposes: []string{p.Purpose}}
	case 3:
		return event.Scope{Permissions: drawNames(t, 0, genPermissions),
			Channels: drawNames(t, 1, genChannels)}
	case 4:
		return event.Scope{
			Purposes: drawNames(t, 0, genPurposes), Channels: drawNames(t, 0, genChannels),
		}
	default:
		return event.Scope{}
	}
}

func drawReference(t *rapid.T) string {
	return fmt.Sprint("forms/", rapid.IntRange(1, 7).Draw(t, "form"))
}

func drawProof(t *rapid.T) event.Evidence {
	e := event.Evidence{
		NoticeVersion: rapid.Uint32Range(0, 6).Draw(t, "notice"), Method: event.MethodWebForm,
		Source: "shop", Reference: drawReference(t),
	}
	switch rapid.IntRange(0, 9).Draw(t, "proof") {
	case 0:
		e.Method = event.MethodUnknown
	case 1:
		e.Source = ""
	case 2:
		e.Reference = ""
	case 3:
		e.Method, e.Source, e.Reference = event.MethodUnknown, "", ""
	case 4:
		e.Method = event.MethodPreTicked
	}
	return e
}

func drawGrantTerms(t *rapid.T, at consent.Time) event.Terms {
	terms := event.Terms{Explicit: rapid.Bool().Draw(t, "explicit"),
		OverridesRestriction: rapid.Bool().Draw(t, "overrides restriction")}
	if oneIn(t, 5, "valid from") {
		terms.ValidFrom = at + 5*genDay
	}
	if oneIn(t, 5, "expires at") {
		terms.ExpiresAt = at + 9*genDay
	}
	return terms
}

func drawLikelyAttributes(t *rapid.T) event.Attributes {
	likely := func(label string) *bool {
		switch rapid.IntRange(0, 3).Draw(t, label) {
		case 0:
			return nil
		case 1:
			return new(bool)
		default:
			yes := true
			return &yes
		}
	}
	a := event.Attributes{
		GuardianAuthorised: likely("guardian"), AddressFromSale: likely("sale"),
		OptOutNoticeGiven: likely("opt-out"), ContractActive: likely("contract"),
		Business: likely("business"),
		Relationship: rapid.SampledFrom([]event.Relationship{0, 1, 2, 2, 2, 3}).
			Draw(t, "relationship"),
		Country: rapid.Ptr(rapid.SampledFrom([]string{"AT", "DE", ""}), true).
			Draw(t, "country"),
	}
	if rapid.Bool().Draw(t, "birth date set") {
		birth := rapid.SampledFrom([]event.Date{
			{}, dateOf(1980, 1, 1), dateOf(2006, 3, 11), dateOf(2008, 2, 29), dateOf(2008, 3, 10),
			dateOf(2010, 3, 10),
		}).Draw(t, "birth date")
		a.BirthDate = &birth
	}
	if oneIn(t, 4, "last sale") {
		sale := rapid.SampledFrom([]event.Date{
			{}, dateOf(2024, 2, 20), dateOf(2024, 3, 5), dateOf(2024, 3, 18),
		}).Draw(t, "last sale")
		a.LastSale = &sale
	}
	return a
}
