package randomlog

import (
	"errors"
	"fmt"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/store"
)

// storyStep is a write about an id, which may be linked with another id.
type storyStep func(l *Log, id, other store.Key)

// writeOf returns a step that writes some events under the id.
func writeOf(events ...consent.Event) storyStep {
	return func(l *Log, id, _ store.Key) {
		var keyed []store.KeyedEvent
		for _, event := range events {
			keyed = append(keyed, store.KeyedEvent{Key: id, Event: event})
		}
		l.fail(l.Apply(l.Write(keyed...)).Err)
	}
}

func writeLink(l *Log, id, other store.Key) {
	link := consent.Event{Kind: consent.Linked, Linked: []store.Key{id, other}}
	ofID := store.KeyedEvent{Key: id, Event: link}
	ofOther := store.KeyedEvent{Key: other, Event: link}
	l.fail(l.Apply(l.Write(ofID, ofOther)).Err)
}

// wait returns a step that lets time pass.
func wait(duration consent.Time) storyStep {
	return func(l *Log, _, _ store.Key) { l.stamp += duration }
}

// StoryHashes applies stories that random logs rarely have. It returns a line with the StateHash
// after each group of stories.
func StoryHashes(rules consent.Rules) (lines []string, err error) {
	s, err := Open(nil)
	if err != nil {
		return nil, err
	}

	l := New(s, 0, rules, 0)
	hashAfter := func(stories string) {
		sum, err := s.StateHash()
		l.fail(err)
		lines = append(lines, fmt.Sprintf("%s@%d %x", stories, s.Applied(), sum[:8]))
	}

	l.writeUnlinks()
	hashAfter("unlinks")
	l.writeDormantUses()
	hashAfter("dormant-uses")
	return lines, errors.Join(l.err, s.Close())
}

// writeStory takes some steps with two new ids.
func (l *Log) writeStory(steps ...storyStep) {
	id, other := Key(l.IDs), Key(l.IDs+1)
	l.IDs += 2
	for _, step := range steps {
		step(l, id, other)
	}
}

// writeUnlinks writes each sequence of three steps around an unlink, for a linked customer who has
// objected.
func (l *Log) writeUnlinks() {
	var (
		invalidation = consent.Event{Kind: consent.Invalidated}
		unlink       = consent.Event{Kind: consent.Unlinked}
		objection    = consent.Event{Kind: consent.Objected}
		sale         = consent.Event{Kind: consent.AttributesSet, Attributes: consent.Attributes{
			Relationship: consent.RelationshipCustomer, ContractActive: new(true),
		}}
	)
	steps := []storyStep{
		writeLink, writeOf(invalidation), writeOf(unlink), writeOf(invalidation, unlink),
		writeOf(objection), wait(6 * minute),
	}

	for _, first := range steps {
		for _, middle := range steps {
			for _, last := range steps {
				l.writeStory(writeOf(sale, objection), writeLink, first, middle, last)
			}
		}
	}
}

// writeDormantUses renames permissions, and writes late uses after an opt-out of the former name.
// A stored use says whether its consent was dormant, which depends on the effect of that opt-out.
func (l *Log) writeDormantUses() {
	const formerPolicy = `channels: {mail: email}
purposes:
  tips: {bases: [consent], channels: {mail: {}}}
  polls: {bases: [consent], channels: {mail: {}}}
`
	const renamedPolicy = `purposes:
  tips: {bases: [consent], dormant_after: 2d, channels: {email: {}}}
  polls: {bases: [consent], dormant_after: 2d}
`
	for _, document := range []string{formerPolicy, renamedPolicy} {
		put := store.PolicyCommand{
			Tenant: Tenant, RequestID: l.requestID(), Document: []byte(document),
		}
		l.fail(l.Apply(store.Command{Policy: &put}).Err)
	}

	about := func(kind consent.EventKind, permission string) consent.Event {
		return consent.Event{Kind: kind, Scope: consent.Scope{Permissions: []string{permission}}}
	}
	proof := consent.Evidence{
		NoticeVersion: 3, Method: consent.MethodWebForm, Source: "shop", Reference: "form-1",
	}

	renamed := []struct{ former, current string }{
		{"tips/mail", "tips/email"}, {"polls/mail", "polls"},
	}
	for _, name := range renamed {
		for _, evidence := range []consent.Evidence{proof, {}} {
			grant := about(consent.Granted, name.current)
			grant.Evidence = evidence

			given := writeOf(grant)
			withdrawn := writeOf(about(consent.Withdrawn, name.former))
			lifted := writeOf(about(consent.ObjectionLifted, name.former))
			used := writeOf(about(consent.Used, name.current))
			l.writeStory(given, withdrawn, wait(3*day), used)
			l.writeStory(given, withdrawn, lifted, wait(3*day), used)
		}
	}
}
