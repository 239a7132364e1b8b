package lists

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/internal/table/colname"
	"github.com/consentd/consentd/internal/table/idcell"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// status is the status of a subscription. If a row has several, the highest value wins.
type status uint8

const (
	statusMissing status = iota
	statusSubscribed
	statusConfirmed // subscribed, with a confirmed address
	statusPending   // awaiting confirmation
	statusNone      // never asked, or not about consent
	statusUnknown   // a word without a known meaning
	statusUnsubscribed
	statusBounced
	statusComplained
)

// isDenial reports whether the status forbids sending mail.
func (s status) isDenial() bool { return s >= statusUnsubscribed }

// statusNames are the meanings that Options.Statuses can assign.
var statusNames = map[string]status{
	"subscribed":   statusSubscribed,
	"confirmed":    statusConfirmed,
	"pending":      statusPending,
	"unsubscribed": statusUnsubscribed,
	"bounced":      statusBounced,
	"complained":   statusComplained,
	"none":         statusNone,
}

// parseStatuses parses Options.Statuses.
func parseStatuses(meanings map[string]string) (map[string]status, error) {
	given := make(map[string]status, len(meanings))
	for word, name := range meanings {
		meaning, known := statusNames[strings.ToLower(strings.TrimSpace(name))]
		if !known {
			return nil, fmt.Errorf("invalid status %s=%s: choose subscribed, confirmed, pending, "+
				"unsubscribed, bounced, complained or none", word, name)
		}
		given[statusKey(word)] = meaning
	}
	return given, nil
}

// statusKey normalizes a status to its letters and digits. A value that contains a symbol, or has
// no letters or digits, is only trimmed.
func statusKey(word string) string {
	if key := colname.Fold(word); key != "" && !strings.ContainsFunc(word, colname.IsSymbol) {
		return key
	}
	return strings.TrimSpace(word)
}

// denial returns the kind of opt-out that the phrase's keywords indicate.
func (p *phrase) denial() status {
	switch {
	case p.has(complainedWord):
		return statusComplained
	case p.has(bouncedWord):
		return statusBounced
	}
	return statusUnsubscribed
}

// status returns the meaning of a phrase in a status column. A phrase with an unknown word is never
// a consent.
func (p *phrase) status() status {
	if p.has(denialWords) {
		if p.has(notWord) {
			return statusUnknown
		}
		return p.denial()
	}

	// A "no" followed by more words, as in "No, thanks", is an opt-out.
	beginsWithNo := len(p.words) > 0 && p.words[0]&noWord != 0
	hasMoreWords := len(p.words)+p.unknown > 1
	if beginsWithNo && hasMoreWords && !p.has(subscribedWord) {
		return statusUnsubscribed
	}

	switch {
	case p.unknown > 0, p.has(limitWord | pastWord | untilWord | otherWord),
		p.has(yesWord) && p.has(noWord):
		return statusUnknown
	case p.has(notWord) && p.has(confirmedWord|activeWord|pendingWord):
		return statusPending
	case p.has(notWord) && p.has(subscribedWord), p.has(notWord) && p.isOnly(notWord):
		return statusNone
	case p.has(notWord) && p.has(reachWords|wishWord|allowWord):
		return statusUnsubscribed
	case p.has(notWord):
		return statusUnknown
	case p.has(endedWord):
		return statusUnsubscribed
	case p.has(pendingWord):
		return statusPending
	case p.has(unaskedWord):
		return statusNone
	case p.has(confirmedWord | doubleOptInWord):
		return statusConfirmed
	case p.has(subscribedWord | allowWord | yesWord), p.has(wishWord) && p.has(reachWords):
		return statusSubscribed
	}
	return statusUnknown
}

// remark is the interpretation of a free-text note about a person.
type remark struct {
	denial status // statusMissing unless the note is an opt-out
	isOpen bool   // the text is ambiguous, and needs the user's review
}

// remark interprets p as a free-text comment about a person. It returns an opt-out only if all
// words are in the vocabulary and consistent with one. Anything else is flagged for the user's
// review.
func (p *phrase) remark(channel string) remark {
	const about = reachWords | wishWord | allowWord | subscribedWord
	possible, _ := p.concerns(channel)
	named := p.all & channelWords
	switch {
	case p.unknown > 0, !possible, p.has(limitWord | pastWord),
		p.has(yesWord) && p.has(noWord) && named&(named-1) != 0, // e.g. "calls: no, mail: yes"
		// Words unrelated to contact need review, except "Robinson", the name of an opt-out list.
		p.has(otherWord) && !p.isOnly(objectedWord):
	case p.has(denialWords) && !p.has(notWord):
		return remark{denial: p.denial()}
	case p.has(endedWord) && !p.has(notWord), p.has(notWord|noWord) && p.has(about) &&
		!p.has(denialWords|endedWord):
		return remark{denial: statusUnsubscribed}
	}
	return remark{isOpen: true}
}

// optOutScope returns the scope of an opt-out phrase. It is statusComplained (all marketing) for a
// general phrase such as "no advertising" or "deceased", and statusUnsubscribed otherwise.
func (p *phrase) optOutScope() status {
	refusesMarketing := p.has(notWord|noWord) && p.has(marketingWord|contactWord)
	isNarrow := p.has(channelWords | subscribedWord)
	if !isNarrow && (p.has(objectedWord) || refusesMarketing) {
		return statusComplained
	}
	return statusUnsubscribed
}

// statusOfTitle returns the opt-out that a file name, sheet name or table title implies for all
// rows. It returns statusUnknown if the title is ambiguous.
func statusOfTitle(title string) status {
	p := words().parse(title)
	const denials = denialWords | endedWord | notWord
	isAnswer := p.has(reachWords | wishWord | allowWord | subscribedWord)
	switch {
	case p.has(noWord) && p.isOnly(noWord) && !p.has(endedWord),
		p.has(limitWord|untilWord|pastWord) && p.unknown == 0 &&
			!p.has(subscribedWord|newsletterWord|confirmedWord|activeWord),
		!p.has(denialWords) && len(p.words) > 1 && p.words[len(p.words)-1]&noWord != 0:
		return statusUnknown // in "newsletter_no", "no" may mean Norway
	case p.has(subscribedWord) && !p.has(notWord), !p.has(denials),
		p.unknown > 0 && p.has(offWord) && !p.has(denialWords):
		return statusMissing // e.g. "subscribed and unsubscribed"
	case p.has(denialWords) && !p.has(notWord):
		return max(p.denial(), p.optOutScope())
	case p.unknown > 0, p.has(otherWord), p.has(offWord) && len(p.words) > 1,
		p.has(notWord) && p.has(denialWords|endedWord), !p.has(endedWord) && !isAnswer:
		return statusUnknown // e.g. "Removed duplicates" or "Not any more"
	}
	return p.optOutScope()
}

// statusOfGroup returns the opt-out that a section title, or the name of one of several sheets,
// implies for its rows. Unlike statusOfTitle, it also treats a title with an unknown word as
// ambiguous.
func statusOfGroup(title string) status {
	found := statusOfTitle(title)
	p := words().parse(title)
	isNumbered := len(strings.Fields(title)) == 1 &&
		idcell.IsDigit(title[len(title)-1]) || // "Sheet1"
		isCode(title) // "1b"
	if found == statusMissing && p.unknown > 0 && !isNumbered {
		return statusUnknown
	}
	return found
}

// namesSubscribers reports whether a title says that the people below it subscribed.
func namesSubscribers(title string) bool {
	p := words().parse(title)
	return p.has(subscribedWord|confirmedWord|activeWord) && !p.has(denialWords|endedWord|notWord)
}

// denialKinds maps a list-wide opt-out status to its event kind.
var denialKinds = map[status]consentv1.EventKind{
	statusUnsubscribed: consentv1.EventKind_EVENT_KIND_WITHDRAWN,
	statusBounced:      consentv1.EventKind_EVENT_KIND_UNDELIVERABLE,
	statusComplained:   consentv1.EventKind_EVENT_KIND_OBJECTED,
}

// isZeroTime reports whether a cell holds a placeholder timestamp that means unset.
func isZeroTime(cell string) bool {
	cell = strings.TrimSpace(cell)
	return cell == "0" ||
		slices.ContainsFunc(zeroDays, func(zero string) bool { return strings.HasPrefix(cell, zero) })
}

// zeroDays are the minimum and maximum dates that programs use as placeholders.
var zeroDays = []string{
	"0000-00-00", "00.00.0000", "00/00/0000", // MySQL
	"0001-01-01",
	"1899-12-30", "30.12.1899", "12/30/1899", "30/12/1899", // spreadsheets and Access
	"1900-01-01", "01.01.1900", "01/01/1900", "1/1/1900", "1753-01-01", // SQL Server
	"1970-01-01", "01.01.1970",
	"9999-12-31", "31.12.9999", "12/31/9999",
}

// looksLikeTime reports whether a cell consists of digits and the separators of times.
func looksLikeTime(cell string) bool {
	const fewest = 6
	return len(cell) >= fewest && idcell.IsDigit(cell[0]) &&
		strings.Trim(cell, "0123456789-/.: TZ+") == ""
}

// addressPattern matches an email address with an optional prefix such as "mailto:". It includes
// the display name if the address is in angle brackets.
var addressPattern = regexp.MustCompile(`(?i)(?:(?:"[^"]*"\s*|[^<>,;|]*)<\s*)?` +
	`(?:(?:mailto|smtp|e?-?mail):\s*)?` +
	`[\pL\pN_+][^\s,;<>()\[\]"“”„«»|\\:]*@[\pL\pN\pM._-]*[\pL\pN\pM](?:\?\S*)?`)

// remarkBeside returns the text that remains in a cell without its addresses and phone numbers, or
// "" if that text is only punctuation or a label. A symbol such as # or ~~ counts as a remark.
func remarkBeside(cell string) string {
	cell = strings.TrimSpace(strings.Map(textfile.CleanRune, cell))
	rest := strings.Join(strings.Fields(addressPattern.ReplaceAllString(cell, " ")), " ")
	for _, phone := range idcell.PhonesInText(rest) {
		rest = strings.TrimSpace(strings.Replace(rest, phone, "", 1))
	}
	text := strings.Trim(rest, " \t\r\n.,;:/&|<>()[]\"“”„«»'‘’‚`´=\\")
	p := words().parse(text)
	const plain = otherWord | emailWord | mailWord | phoneWord
	if text == "" && !strings.HasPrefix(rest, "(") || p.hasNothingBut(plain) {
		return ""
	}
	return rest
}

// hasNothingBut reports whether every word is known and has one of the given meanings. Filler words
// aren't ignored, because a word such as "old" may matter.
func (p *phrase) hasNothingBut(means meaning) bool {
	return p.unknown == 0 && len(p.words) > 0 &&
		!slices.ContainsFunc(p.words, func(word meaning) bool { return word&means == 0 })
}
