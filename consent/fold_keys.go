package consent

import (
	"encoding/binary"
	"strings"
)

// This file defines the keys for looking up originals, both in the history and through the
// callbacks in FoldContext. The store persists hashes of these keys, so their encodings must never
// change.

// lookupKey is a key for replay detection. It identifies a statement (see fold_replay_dating.go), a
// statement's undated or retracted flag, or a SharedTime.
type lookupKey struct {
	kind       EventKind
	permission string
	// id distinguishes the keys of one kind and permission. It is a caller's reference, or comes
	// from encodeKey.
	id string

	// method and source are set only if id is empty.
	method Method
	source string
}

// encodeKey builds a synthetic key from numbers and strings. Its id starts with a byte that is
// invalid in UTF-8, so it can't collide with a caller's reference.
func encodeKey(kind EventKind, numbers [2]int64, texts ...string) lookupKey {
	id := append(make([]byte, 0, 128), 0xff)
	for _, number := range numbers {
		id = binary.AppendVarint(id, number)
	}
	for _, text := range texts {
		id = append(binary.AppendUvarint(id, uint64(len(text))), text...)
	}
	return lookupKey{kind: kind, id: string(id)}
}

// text serializes the scope for use in a key.
func (s *Scope) text() string {
	return strings.Join(s.Permissions, ",") + ";" + strings.Join(s.Purposes, ",") + ";" +
		strings.Join(s.Channels, ",")
}

// evidenceKey returns the key of the event's evidence: the kind, the permission and the reference.
// Without a reference, method and source take its place.
func (e *Event) evidenceKey() lookupKey {
	key := lookupKey{kind: e.Kind, permission: e.FormPermission(), id: e.Evidence.Reference}
	if key.id == "" {
		key.method, key.source = e.Evidence.Method, e.Evidence.Source
	}
	return key
}

// hasEncodedKey reports whether the event's statementKey differs from its evidenceKey.
func (e *Event) hasEncodedKey() bool { return e.Kind == EvidenceAdded || e.isBareRevocation() }

// statementKey returns the key that the event shares with its replays. The event must be a result
// of SplitByPermission.
func (e *Event) statementKey() lookupKey {
	switch evidence := &e.Evidence; {
	case !e.hasEncodedKey():
		return e.evidenceKey()
	case e.Kind != EvidenceAdded:
		// The method is excluded, so that changing it doesn't make a replayed revocation look new.
		return encodeKey(e.Kind, [2]int64{int64(e.Objection)}, e.Scope.text(), evidence.Source)
	case evidence.Reference != "":
		// One document may prove several consents, so the time of the proven consent is part of the
		// key.
		return encodeKey(e.Kind, [2]int64{int64(e.GrantAt)}, e.FormPermission(), evidence.Reference)
	default:
		// Without a reference, the remaining evidence fields identify the proof.
		numbers := [2]int64{int64(e.GrantAt), int64(evidence.Method)}
		return encodeKey(e.Kind, numbers, e.FormPermission(), evidence.Source, evidence.NoticeHash)
	}
}

// attributeKey returns the key of one attribute value. reference is the event's reference, or "".
func (e *Event) attributeKey(field attributeField, reference string) lookupKey {
	numbers := [2]int64{int64(field), int64(e.Attributes.value(field))}
	return encodeKey(e.Kind, numbers, e.Scope.text(), e.Evidence.Source, reference)
}

// undatedKey returns the key that marks a removed consent as undated.
func (k lookupKey) undatedKey() lookupKey { return k.flagKey("undated") }

// retractedKey returns the key that marks a removed statement as the target of a retraction. It
// includes the retracted event's id, so that the retraction can itself be retracted.
func (k lookupKey) retractedKey(retracted EventID) lookupKey {
	return k.flagKey(string(retracted[:]))
}

func (k lookupKey) flagKey(flag string) lookupKey {
	numbers := [2]int64{int64(k.kind), int64(k.method)}
	return encodeKey(Retracted, numbers, flag, k.permission, k.id, k.source)
}

// sharedKey returns the lookup key for the event's SharedTime of the given part. The event must be
// a result of SplitByPermission.
func (e *Event) sharedKey(part sharedPart) lookupKey {
	numbers := [2]int64{int64(e.OccurredAt), int64(part)}
	return encodeKey(Linked, numbers, e.Kind.rule().name, e.statementKey().id)
}

// unlinkKey returns the key of an unlink's SharedTime.
func unlinkKey(unlinkedAt Time) lookupKey {
	return encodeKey(Unlinked, [2]int64{int64(unlinkedAt)})
}

// saleKey returns the key of an erased sale date.
func saleKey(day Date) lookupKey {
	return encodeKey(AttributesSet, [2]int64{int64(day.reaches(0, [2]byte{}))}, "erased sale")
}

// allSalesKey returns a marker key, which indicates that every sale before the erasure has a
// saleKey.
func allSalesKey(erasedAt Time) lookupKey {
	return encodeKey(Erased, [2]int64{int64(erasedAt)}, "erased sales")
}

// exported converts a synthetic key to an Event, the key type of the released API. Only the kind,
// reference and time are set. The result is never folded or stored.
func (k lookupKey) exported(at Time) Event {
	return Event{Kind: k.kind, OccurredAt: at, Evidence: Evidence{Reference: k.id}}
}

// traceTime returns the time stored for a removed event under a synthetic key, or zero (see
// Event.Traces).
func (c *FoldContext) traceTime(key lookupKey) Time {
	if c.Erased == nil {
		return 0
	}
	return c.Erased(new(key.exported(0)))
}

// missingOriginalTime returns the time of the event that part replays, if that event isn't in the
// history, or zero. part must be a result of SplitByPermission.
func (c *FoldContext) missingOriginalTime(part *Event) Time {
	switch {
	case c.Erased == nil:
		return 0
	case part.hasEncodedKey():
		return c.traceTime(part.statementKey())
	default:
		// Pass the whole event, because early releases hashed the method and source even if there
		// was a reference.
		return c.Erased(part)
	}
}

// sharedTimeOr returns the earlier of own and the SharedTime stored under key. It returns own if
// nothing is stored.
func (c *FoldContext) sharedTimeOr(own Time, key lookupKey) Time {
	lookup := c.SharedTime
	if lookup == nil {
		lookup = c.Erased // fallback for callers that predate SharedTime
	}
	if lookup == nil {
		return own
	}
	return earlier(own, lookup(new(key.exported(own))))
}
