package lists

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/table/colname"
	"github.com/consentd/consentd/internal/table/idcell"
	"github.com/consentd/consentd/internal/table/rowerr"
)

// topic classifies a permission by whether it involves messages. That determines whether mailing
// list terms such as "unsubscribed" apply to a table.
type topic uint8

const (
	// topicChannel is a permission with a channel for messages or calls, such as newsletter/email.
	topicChannel topic = iota
	// topicMessages is for a purpose that has no channels, but whose name implies sending messages,
	// such as "newsletter".
	topicMessages
	// topicUnknown is for a permission that may or may not be used to send messages, such as
	// "offers".
	topicUnknown
	// topicData is for a permission that, according to the policy, uses data without sending
	// messages, such as "recommendations".
	topicData
)

// isMailing reports whether the permission is known to be for sending messages or making calls.
func (t topic) isMailing() bool { return t <= topicMessages }

// topic classifies o.Permission by whether it is used to send messages.
func (o *Options) topic() topic {
	kind := o.kindOf(o.Permission)
	if o.Permission == "" || o.Format == Mailchimp || kind.SendsMessages() {
		return topicChannel
	}

	purpose, channel := event.SplitPermission(o.Permission)
	name := words().parse(purpose)
	switch {
	case kind == event.KindNone && channel != "":
		// Without the policy, the kind of a custom channel has to be guessed from its name.
		if namesMessages(name) || namesMessages(words().parse(channel)) {
			return topicChannel
		}
	case kind == event.KindNone && namesMessages(name):
		return topicMessages
	case name.has(channelWords):
		// The purpose's name mentions a channel, so columns for that channel may be relevant:
		// mobile_opt_out may apply to mobile_ads.
	case kind != event.KindNone, usesDataOnly(o.Policy.Permission(o.Permission)):
		return topicData
	}
	return topicUnknown
}

// namesMessages reports whether name contains a channel keyword and no unknown words.
func namesMessages(name phrase) bool { return name.has(channelWords) && name.unknown == 0 }

// usesDataOnly reports whether the settings of a purpose without channels describe profiling or
// tracking instead of messages. The permission may be nil.
func usesDataOnly(p *policy.Permission) bool {
	if p == nil || p.DoubleOptIn {
		return false
	}

	setsGPC := p.HonoursGPC && !p.GPCByDefault
	isOnline := p.TerminalEquipment || setsGPC || p.TCF != 0 || p.ProfiledAdsOnline
	if p.DirectMarketing {
		// Direct marketing is assumed to send no messages only if it involves both online tracking
		// and profiling, as online ads do. Either one alone could also describe marketing email.
		return isOnline && p.ProfilingForMarketing
	}
	return isOnline || p.ProfilingForMarketing
}

// relevance indicates whether a column applies to the permission.
type relevance uint8

const (
	relevant    relevance = iota
	doubtful              // the user must classify the column's values
	irrelevant            // the column is ignored
	optOutsOnly           // the column's opt-outs apply, but a yes grants nothing
)

// These patterns match words whose usual reading is correct only for mailing lists: "subscribed" as
// a consent, and "inactive" as an opt-out.
var (
	subscription = regexp.MustCompile(`(?i)subscri|unsub`)
	inactive     = regexp.MustCompile(`(?i)ina[ck]ti[fv]`)
)

// assignRelevance decides which columns concern the permission, and clears the roles of the rest.
func (s *inferredSchema) assignRelevance(o *Options, header []string) {
	if s.topic == topicChannel {
		return
	}

	hasAnswers, mapsLastChange := false, false
	for i, name := range header {
		c := &s.profile.columns[i]
		if !c.isMapped {
			c.relevance = s.relevanceOf(o, c, name)
		}
		holdsAnswers := s.roles[i].in(1<<roleConsent | 1<<roleStatus)
		hasAnswers = hasAnswers || (holdsAnswers && c.relevance == relevant)
		mapsLastChange = mapsLastChange || (c.isMapped && s.roles[i] == roleChanged)
	}

	for i, role := range s.roles {
		c := &s.profile.columns[i]

		// If the caller mapped a last-modified column, every row has a timestamp that could pass
		// for a consent. So if no relevant column says who consented, ask the user about this one
		// rather than ignoring it.
		mayBeOnlyAnswer := c.role.in(meaningfulRoles) && mapsLastChange && !hasAnswers
		hasIgnoredTimes := c.relevance == optOutsOnly && role == roleConsent && c.hasTimes
		if (c.relevance == irrelevant || hasIgnoredTimes) && mayBeOnlyAnswer {
			c.relevance = doubtful
		}

		switch {
		case c.relevance == relevant, role.in(subjectRoles):
		case c.relevance == optOutsOnly && role.in(optOutRoles):
		case c.relevance != irrelevant && role.in(meaningfulRoles|1<<rolePending|1<<roleUnclear):
			c.relevance, s.roles[i] = doubtful, roleUnclear
		default:
			s.roles[i] = roleOther
		}
	}
}

// relevanceOf decides whether a column that the caller hasn't mapped applies to the permission
// being imported.
func (s *inferredSchema) relevanceOf(o *Options, c *columnProfile, name string) relevance {
	role, isDeclared := o.roleGiven(name)
	if isDeclared && role != roleOther {
		return relevant
	}

	found := s.relevanceByName(o, c, name)
	if !isDeclared || (s.topic == topicMessages && found == relevant) {
		return found
	}

	// The caller declared the column unrelated. Still read a general-purpose column, such as status
	// or notes, because it may hold an explicit opt-out.
	if found == relevant && (c.name.unknown == 0 || c.name.has(noteWord)) {
		return relevant
	}
	return irrelevant
}

// relevanceByName returns the relevance that the name of a column suggests.
func (s *inferredSchema) relevanceByName(o *Options, c *columnProfile, name string) relevance {
	purpose, _ := event.SplitPermission(o.Permission)
	if s.topic == topicMessages {
		if own := words().parse(purpose); c.name.has(channelWords) && !sharesChannel(own, c.name) {
			return doubtful
		}
		return relevant
	}

	// In "opted out by phone", the channel is only the way in which the opt-out arrived.
	namesMeans := c.name.has(denialWords|endedWord) &&
		viaPreposition.MatchString(strings.ReplaceAll(name, "_", " "))
	namesPurpose := strings.Contains(colname.Fold(name), colname.Fold(purpose))
	isOnlyMessages := namesMessages(c.name) && !c.name.has(noteWord) && !namesMeans && !namesPurpose

	// Words such as "subscribed" normally suggest a mailing list rather than this permission. Make
	// an exception if the permission may be for messages, and the column can only produce opt-outs.
	onlyDenies := c.role == roleUnsubscribed || isDenialKind(o.AllRows)
	keepsOptOut := s.topic == topicUnknown && onlyDenies
	isMailingTerm := c.name.has(bouncedWord|complainedWord) ||
		(subscription.MatchString(name) && !keepsOptOut)

	switch {
	case isOnlyMessages && s.topic == topicData:
		return irrelevant
	case c.name.has(channelWords):
		return doubtful
	case namesPurpose:
		return relevant
	case o.isGeneralMarketing(c, name):
		return optOutsOnly
	case isMailingTerm, s.tool.Name != "", o.namesOtherPurpose(name):
		return doubtful
	case slices.Contains(c.name.words, registerWord):
		return doubtful
	case c.name.has(marketingWord|contactWord) && !c.name.has(objectedWord):
		// A marketing column may not apply to this permission. Objection columns stay relevant,
		// because an objection to marketing also covers the related profiling (Art. 21(2) GDPR).
		return doubtful
	}
	return relevant
}

// optOutRoles are the roles of the columns in which a person can opt out of marketing.
const optOutRoles = 1<<roleUnsubscribed | 1<<roleObjected | 1<<roleConsent | 1<<roleStatus

// isGeneralMarketing reports whether the permission is direct marketing, and a column without a
// channel holds answers about all marketing. Such a yes is too unspecific to be a consent.
func (o *Options) isGeneralMarketing(c *columnProfile, name string) bool {
	permission := o.Policy.Permission(o.Permission)
	isGeneral := c.name.has(marketingWord|contactWord) && !c.name.has(objectedWord) &&
		!slices.Contains(c.name.words, registerWord) && !o.namesOtherPurpose(name)
	return permission != nil && permission.DirectMarketing && isGeneral && c.role.in(optOutRoles)
}

// ignoresYes reports whether a cell is in a column whose yeses grant nothing, and is neither an
// opt-out nor unclear.
func (c *consentColumns) ignoresYes(column *consentColumn, cell string) bool {
	if column.relevance != optOutsOnly {
		return false
	}

	var alone consentState
	c.readByRole(&alone, column, cell)
	return !alone.status.isDenial() && len(alone.open) == 0 && alone.err == nil
}

// noConsentError returns the error for a table without consent columns. If a column was ignored
// because it seems to be about a mailing list rather than this permission, the error names it.
func (s *inferredSchema) noConsentError(o *Options, header []string) error {
	for i, name := range header {
		if c := &s.profile.columns[i]; c.relevance == irrelevant && c.role.in(meaningfulRoles) {
			return fmt.Errorf("%w (column %s looks like a mailing subscription, so it is ignored "+
				"for %s unless you declare it as consent or "+
				"denial)", errNoConsentColumns, rowerr.Quote(name),
				o.Permission)
		}
	}
	return errNoConsentColumns
}

// sharesChannel reports whether two phrases, such as a purpose's name and a column's name, may
// refer to the same channel.
func sharesChannel(a, b phrase) bool {
	// Ignore the word "newsletter" if the name has an explicit channel, as in "SMS newsletter".
	channels := func(p phrase) meaning {
		if others := p.all & channelWords &^ newsletterWord; others != 0 {
			return others
		}
		return p.all
	}

	for word, names := range channelNames {
		if channels(a)&word != 0 && channels(b).namesChannel(names[0]) {
			return true
		}
	}
	return false
}

// namesOtherPurpose reports whether a column name mentions a policy purpose other than the list's.
func (o *Options) namesOtherPurpose(name string) bool {
	own, _ := event.SplitPermission(o.Permission)
	return slices.ContainsFunc(o.permissions(), func(p policy.Permission) bool {
		return p.Purpose != own && strings.Contains(colname.Fold(name), colname.Fold(p.Purpose))
	})
}

// permissions returns the permissions of the policy, or nil if the policy is unknown.
func (o *Options) permissions() []policy.Permission {
	if o.Policy == nil {
		return nil
	}
	return o.Policy.Permissions
}

// isMailingOptOut reports whether an opt-out's wording, such as "bounced" or "inactive", applies
// only to a mailing list.
func isMailingOptOut(text string) bool {
	const mailing = channelWords | bouncedWord | complainedWord
	p := words().parse(idcell.WithoutAddresses(text))
	return p.has(mailing) || inactive.MatchString(text)
}

// doubtsOptOut reports whether a cell that would be an opt-out in a mailing list is ambiguous for
// the permission being imported.
func (c *consentColumns) doubtsOptOut(column *consentColumn, cell string) bool {
	isDeclared := (column.isDeclared && column.role != roleOther) ||
		c.callerStatuses[statusKey(cell)] != statusMissing
	switch {
	case isDeclared:
		return false
	case column.relevance != relevant && column.relevance != optOutsOnly:
		return true
	case c.topic.isMailing():
		return false
	case isMailingOptOut(cell):
		return true
	}

	// A value such as "Cancelled" is an opt-out in a consent column, but is ambiguous in an order
	// or notes column.
	p := words().parse(cell)
	holdsAnswers := column.role.in(meaningfulRoles)
	return !holdsAnswers && !p.has(unsubscribedWord|objectedWord|subscribedWord)
}

// isHarmless reports whether an unrecognized cell in an unrelated column can be ignored: the caller
// declared the column unrelated, or the cell just says "inactive". It is always false for a notes
// column, and for a permission that sends messages.
func (c *consentColumns) isHarmless(column *consentColumn, cell string) bool {
	if c.topic.isMailing() || column.role != roleOther || column.words.has(noteWord) {
		return false
	}
	return column.isDeclared || (inactive.MatchString(cell) && !strings.Contains(cell, " "))
}

// deniesDoubtfulOptOut reports whether cell says "no" in an opt-out column, such as "Unsubscribed",
// that may not apply to the permission. Such a cell has no effect, whether the column applies or
// not.
func (c *consentColumn) deniesDoubtfulOptOut(cell string) bool {
	if c.relevance != doubtful || !c.words.has(denialWords) || c.words.has(notWord|statusWord) {
		return false
	}
	yes, isBool := lookupBool(cell)
	return isBool && !yes
}

// denialTitle returns the file's title and the opt-out that it implies, like file.denialTitle.
// Unless the permission is known to send messages, a title that only concerns mailings, such as
// "Bounced", yields statusUnknown.
func (c *consentColumns) denialTitle(f *file) (string, status) {
	title, meaning := f.denialTitle()
	if meaning.isDenial() && !c.topic.isMailing() && isMailingOptOut(title) {
		return title, statusUnknown
	}
	return title, meaning
}
