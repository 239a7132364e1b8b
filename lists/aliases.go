package lists

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"unicode"

	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/table"
	"github.com/consentd/consentd/internal/table/idcell"
	"github.com/consentd/consentd/internal/table/rowerr"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// addOtherIDs copies the row's opt-outs to the person's other addresses and phone numbers, where
// they apply. In an email list, "no advertising" also withdraws the purpose for the phone number,
// but "no emails" doesn't. Opt-outs from other channels are appended last.
func (l *autoLayout) addOtherIDs(row *Row, b *eventBuilder, elsewhere []channelDenial,
	cells []string) {
	hasDenial := slices.ContainsFunc(row.Events, isDenial)
	hasOtherIDs := len(l.otherAddresses)+len(l.phones) > 0
	isGeneral := hasDenial && hasOtherIDs && l.deniesGenerally(b.line, cells)
	own := row.Events // without the copies that follow

	var addresses []string
	for _, c := range l.otherAddresses {
		addresses = append(addresses, idcell.FindAddresses(c.Cell(cells))...)
	}
	addresses = withoutRepeats(addresses)
	for _, address := range addresses {
		b.copyDenials(row, own, address, isGeneral, l.mayBeRecipient(address, cells))
	}

	// Parse the phone numbers only if one of the row's opt-outs applies to them.
	deniesThisPhone := hasDenial && isPhoneChannel(l.options.channel())
	deniesOtherPhone := slices.ContainsFunc(elsewhere, func(d channelDenial) bool {
		return d.isPhone
	})
	deniesAll := isGeneral || slices.ContainsFunc(row.Events, coversEverything)
	var phones []string
	if deniesAll || deniesThisPhone || deniesOtherPhone {
		phones, row.MissedPhone = l.phonesOf(cells)
		isMistyped := row.MissedPhone != nil && !errors.Is(row.MissedPhone, idcell.ErrNoCountry)
		if isMistyped && !l.options.MayUsePhones() {
			row.MissedPhone = nil
		}
	}
	phones = slices.DeleteFunc(phones, func(phone string) bool { return phone == b.subject })
	for _, phone := range phones {
		if !slices.Contains(b.otherSubjects, phone) {
			b.copyDenials(row, own, phone, isGeneral, !l.hasOwnPhone(cells))
		}
	}
	b.addOtherChannels(row, elsewhere, phones, addresses)
}

// MayUsePhones reports whether a permission could be checked under a phone number. Any id may be
// used with a permission that has no channel.
func (o *Options) MayUsePhones() bool {
	return o.Policy == nil || o.channel() == "" || slices.ContainsFunc(o.Policy.Permissions,
		func(p policy.Permission) bool { return p.Kind.ReachesPhones() })
}

// withoutRepeats removes all but the first occurrence of each id, in place. The server limits the
// events of a row, so an id that fills many columns must get each opt-out only once.
func withoutRepeats(ids []string) []string {
	isSeen := map[string]bool{}
	return slices.DeleteFunc(ids, func(id string) bool {
		isRepeat := isSeen[id]
		isSeen[id] = true
		return isRepeat
	})
}

// mayBeRecipient reports whether the list's mail may have gone to an address outside the id column.
// If the row doesn't show which address got it, that holds for each of them.
func (l *autoLayout) mayBeRecipient(address string, cells []string) bool {
	if hasOwnAddress := strings.Contains(l.subjects.Cell(cells), "@"); hasOwnAddress {
		return false
	}
	main := idcell.FindAddresses(l.mainAddress.Cell(cells))
	return len(main) == 0 || slices.Contains(main, address)
}

// hasOwnPhone reports whether the id cell has a phone number, even an invalid one.
func (l *autoLayout) hasOwnPhone(cells []string) bool {
	return l.subjects.IsPhone && strings.ContainsFunc(l.subjects.Cell(cells), unicode.IsDigit)
}

// readWithoutAddress reads a row whose id failed to parse with err, and records its opt-outs under
// the row's other ids. A phone number that only lacks a country code isn't reported as lost,
// because Options.Country can fix it.
func (l *autoLayout) readWithoutAddress(row *Row, b *eventBuilder, state *consentState,
	cells []string, err error) {
	cell := l.subjects.Cell(cells)
	phones, _ := l.phonesOf(cells)

	// In a phone list, a cell without digits, such as "see mobile", counts as empty.
	isForPhones := len(phones) > 0 && isPhoneChannel(l.options.channel())
	if isForPhones && !strings.ContainsFunc(cell, unicode.IsDigit) {
		cell = ""
		err = idcell.ErrNoSubject
	}

	// The row's opt-out is lost if the unparsable id probably belongs to a real person.
	isLost := hidesPerson(&l.subjects, cell) &&
		(state.status.isDenial() || len(state.elsewhere) > 0 || l.listsOptOut(row.Line))
	isNational := errors.Is(err, idcell.ErrNoCountry)
	if isLost && !isNational {
		// Don't reword this message or errNoAddress: ExampleClient_Import prints both.
		err = rowerr.New(reasonLostDenial,
			"the row has an opt-out, and %w: correct it, and import it again", err)
	}

	if !keepsOptOut(&l.subjects, b.subject, err) {
		b.subject = ""
	}
	b.otherSubjects = nil
	_ = l.addEvents(b, state, cells)   // only the opt-outs are used
	row.Events = slices.Clip(b.events) // so that appends to the two slices don't collide
	l.addOtherIDs(row, b, state.elsewhere, cells)
	if isLost && isNational {
		row.MissedPhone = err
	}
	row.Events = slices.DeleteFunc(row.Events,
		func(e *consentv1.Event) bool { return e.GetSubject() == "" || !isDenial(e) })

	if cell == "" && len(row.Events) == 0 {
		// The row has no id, but may still hold an opt-out for a number in a phone column.
		if doubt := state.doubt(); doubt != nil && len(phones) > 0 {
			row.Subject = phones[0]
			err = doubt
		} else if errors.Is(row.MissedPhone, idcell.ErrNoCountry) {
			err = row.MissedPhone
		}
	}
	if len(row.Events) == 0 {
		row.Err = err
		return
	}

	// Use the first valid id as the row's subject, and record only the opt-outs.
	row.Subject = row.Events[0].GetSubject()
	row.OtherIDs = slices.DeleteFunc(row.OtherIDs,
		func(id string) bool { return id == row.Subject })
	delete(row.isOtherID, row.Subject)
	row.Err = nil
	row.LeftOut = err
	row.Undecided = true
}

// keepsOptOut reports whether an opt-out should be recorded under cell despite err. An id that
// looks mangled may still be real: 612 345 678 is a Spanish phone number.
func keepsOptOut(s *table.IDColumn, cell string, err error) bool {
	_, isAccepted := subjectid.Normalize(cell, false)
	isDamaged := errors.Is(err, idcell.ErrDamagedID)
	return isDamaged && isAccepted && hidesPerson(s, strings.TrimSpace(cell))
}

// hidesPerson reports whether an invalid id cell probably stands for a real person, whose opt-out
// would be lost. An empty cell counts only in a column such as a customer number, because many
// people have no email address or phone number.
func hidesPerson(s *table.IDColumn, cell string) bool {
	if cell != "" {
		return cell != s.Name // a repeated header
	}
	return !s.IsContact && !s.IsPhone && !s.ForEmail && !s.ForPhones
}

// phonesOf returns the row's phone numbers, and an error if any of them can't be parsed.
func (l *autoLayout) phonesOf(cells []string) (phones []string, err error) {
	for _, c := range l.phones {
		cell := c.Cell(cells)
		if !strings.ContainsFunc(cell, isNonzeroDigit) { // empty, or a placeholder
			continue
		}
		found, failed := idcell.FindPhones(cell, l.options.Country)
		if errors.Is(failed, idcell.ErrNoPhone) {
			failed = idcell.ErrBesidePhone
		}
		phones, err = append(phones, found...), cmp.Or(err, failed)
	}
	return withoutRepeats(phones), err
}

func isNonzeroDigit(r rune) bool { return unicode.IsDigit(r) && r != '0' }

func coversEverything(e *consentv1.Event) bool { return isDenial(e) && e.GetScope() == nil }

// deniesGenerally reports whether a row has an opt-out that isn't limited to specific channels. It
// is false for exports from mailing tools, which cover only email, and for rows that explicitly
// allow another channel.
func (l *autoLayout) deniesGenerally(line int, cells []string) bool {
	if l.consent.tool.Name != "" {
		return false
	}
	found := isDenialKind(l.allRows) || l.answeredSection(line).meaning.isDenial()
	for i := range l.consent.columns {
		column := &l.consent.columns[i]
		cell := column.Cell(cells)
		if idcell.IsNull(cell) && !column.hasDashes {
			continue
		}
		if yes, _ := lookupBool(cell); yes && column.otherChannels != 0 &&
			!column.words.has(denialWords|endedWord|notWord|noWord) {
			return false
		}
		var said consentState
		l.consent.readCell(&said, column, cell)
		p := words().parse(cell)
		isOptOut := said.status.isDenial() && said.status != statusBounced
		namesChannel := column.words.has(channelWords) || p.has(channelWords)
		found = found || (isOptOut && !namesChannel)
	}
	return found
}

// copyDenials adds the person's opt-outs among events to the row, under another of their ids. If
// the id is for a different channel, such as a phone number in an email list, a general opt-out is
// widened to the whole purpose.
//
// A bounce concerns only the address or number to which the list's messages went. isRecipient is
// set if that may be id, as beside a customer number.
func (b *eventBuilder) copyDenials(
	row *Row, events []*consentv1.Event, id string, isGeneral, isRecipient bool,
) {
	if strings.EqualFold(id, strings.TrimSpace(b.subject)) {
		return
	}
	purpose, channel := event.SplitPermission(b.options.Permission)
	isPhone := !strings.Contains(id, "@")
	isReached := channel == "" || isPhone == isPhoneChannel(channel)
	for _, ev := range events {
		isOwn := isDenial(ev) && ev.GetSubject() == b.subject
		isBounce := ev.GetKind() == consentv1.EventKind_EVENT_KIND_UNDELIVERABLE
		isNarrow := isBounce || (ev.GetScope() != nil && !isGeneral)

		// An email bounce or a newsletter opt-out doesn't apply to a phone number.
		missesPhone := isPhone && !isReached && isNarrow
		if !isOwn || missesPhone || (isBounce && !isRecipient) {
			continue
		}
		other := row.addCopy(id, ev)
		if !isReached && !isNarrow && ev.GetScope() != nil {
			other.Scope = &consentv1.Scope{Purposes: []string{purpose}}
		}
	}
}
