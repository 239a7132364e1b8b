// Package rules implements the decision rules of consentd. It folds a person's events into a
// compact record, and decides from a policy, a record and a time whether a use of the person's data
// is allowed.
//
// Its inputs come from three packages below it: version numbers the rules, event defines events,
// and policy parses policies. Its results use the vocabulary of package consent.
//
// Every replica runs this code on the same input, so it must be deterministic. The package doesn't
// perform I/O, read the clock, start goroutines or log. The caller supplies times and histories,
// and stores the results. In consentd, that caller is package store.
//
//	document ─ParsePolicy─▶ Policy ─Bind─▶ bound Policy ─┐
//	                                                     ├─Decide, Explain─▶ Decision
//	event ─Validate─▶ Event ─Fold─▶ Record ──────────────┘
//
// # Usage
//
// First, parse a policy, and bind it to a tenant's [event.Names]. Records store interned ids
// ([event.NameID]) instead of names such as "newsletter/email", and [policy.Policy.Bind] assigns
// them. These snippets omit error handling. The package example runs the same steps.
//
//	pol, err := rules.ParsePolicy(document)
//	pol, names, err := pol.Bind(1, nil)
//
// Second, fold each event into the record of its id. An id without events has a nil [Record].
// Before folding, validate the event, assign its time, and intern its names:
//
//	err := event.Validate(ev)
//	ev = ev.Clamped(now)
//	names, err = names.AddScope(ev.Scope)
//	c := rules.FoldContext{Names: names}
//
//	keep := true
//	if rules.DependsOnHistory(&ev, record) {
//		record, effect, keep = rules.FoldLate(record, history, ev, c)
//	} else {
//		record, effect = rules.Fold(record, ev, c)
//	}
//	if keep {
//		history = append(history, ev)
//	}
//
// Third, decide. [Decide] reads only the record, and doesn't allocate. [Explain] evaluates the same
// rules, and also returns each rule that denies, with a remedy.
//
//	permission := pol.Permission("newsletter/email")
//	decision := rules.Decide(permission, record, rules.Question{}, now)
//
// Store histories and records, but never a decision. A new policy or the passing of time may change
// it without any event.
//
// # Records
//
// A record is a slice of 64-bit words: a header, up to four grants per permission, and facts. A
// grant is a consent that still applies. A fact is a word with a kind, a NameID and a value.
// Evidence and past events are stored in the history, not in the record.
//
// A blocking event can only take permissions away: an opt-out, a bounce, a restriction, or a
// consent that was found invalid. For each permission, purpose or channel, the record keeps the
// latest time of each kind of blocking event, in a fact called a mark. The latest time doesn't
// depend on the order of arrival, so a late withdrawal has the same result as a prompt one.
//
// All other events are folded in time order. If timestamps are equal, blocking events are folded
// last, and so win. The five ways to fold must produce the same results:
//
//   - [Fold] applies an event that is newer than the record, without reading the history.
//   - [FoldLate] refolds the whole history, so it accepts out-of-order events.
//   - [FoldTogether] refolds the history once for a batch of events.
//   - [RetractionFold] refolds only the steps that each retraction affects.
//   - [FoldWithSummary] uses a summary instead of a history that is too long to read. If it reports
//     that the summary is insufficient, the caller falls back to FoldLate.
//
// An erasure removes consents and attributes. It keeps blocking events, and the events that lift
// them. A retraction takes back an event that was recorded by mistake.
//
// # Replays
//
// Anna consents on Monday, and opts out on Tuesday. On Wednesday the CRM sends her consent again,
// without a date. If that event applied from its arrival, it would undo her opt-out.
//
// So an event that may allow something is first compared with the history, if it has no explicit
// time or is Unique. Each event consists of one or more statements, each identified by a key. A
// consent's key is its permission and reference, a pair called a submission. The first statement
// with a given key is the original. Later ones are replays, and are backdated to the original. An
// exact replay without an explicit time differs from its original only in time, and isn't stored.
// Blocking events are never backdated, because they would then deny less.
//
// Attributes are different, because they can change and change back. An attribute is a replay only
// if it equals the latest value from the same source. The same holds for a revocation without a
// reference.
//
// The original may have been removed from the history, for example by an erasure. The caller then
// stores its time under a hash of its key, and the fold looks it up by its [LookupKey].
//
// # Several ids of a person
//
// Each id has its own history and record. [Record.WithDenialsOf] merges in the record of another
// id, so Decide only ever sees one record. The merge adds the other id's blocking events and
// restrictive attributes. It also backdates replays of the other id's consents, and marks consents
// that were consumed there. It never adds a consent.
//
// Linked ids are merged at write time by [LinkedID.Served], which detects replays exactly from
// their histories. Aliases are merged at check time by [Record.WithAliases], which has only
// their records, and detects replays by short hashes. Both order the ids by their contents, so a
// decision depends neither on the pseudonym key nor on the order of aliases.
//
// An id is reassigned when it passes to another person, as a phone number does. The caller records
// that as the invalidation of all consents, followed by an unlink.
//
// # Invariants
//
//  1. The zero value of every type denies or means none. An unknown state, basis or rule allows
//     nothing.
//  2. [policy.Policy] and [event.Names] are immutable, so they are read without locks.
//  3. A number in Names never changes its meaning, because records refer to it.
//  4. A document that was accepted once is accepted by every later version, with the same meaning.
//     New keys and stricter checks belong to newer [version.Rules].
//  5. Invalid input ends in an error, never in a panic. Each decoder has a fuzz target.
//  6. Adding a blocking event never turns DENY into ALLOW, in any order of arrival.
//     TestDenialNeverAllows lists four exceptions. The fifth is that, after an opt-out, the next
//     revocation from the same source is no longer a replay.
//  7. Only a new event, a deliberate correction, a new policy, or a date that the law, the policy
//     or the consent names turns DENY into ALLOW. Replaying, linking, moving, renaming, erasing and
//     restoring never do. The exception: an erasure removes a child's age, so their next consent is
//     an adult's. Package store/enumerate tests this.
//
// # Versions
//
// [version.Rules] is the version of the fold, and each record stores the version that folded it.
//
// # Terms
//
// The code uses these terms:
//
//	subject      one id of a person
//	denial       in names such as IsDenial, a blocking event
//	revocation   an event that lifts an opt-out, or ends another blocking event
//	terms        the conditions of a consent, above all its start and end dates
//	stamped      has no explicit time, and carries the time at which it was sent or received
//	undated      has no explicit time, and carries the time of the list it was imported from
//	unique       has an explicit time, and a reference that names one submission
//	late         older than the newest event in the record
//	global       applies to all permissions (NameID 0)
//	borrowed     copied from another id of the person by a merge
//
// # Reading the source
//
// Read package event first. The files of this package are grouped by prefix:
//
//	decide*    the decision table; begin with decide.go and decide_rules.go
//	explain*   the same table, with texts and remedies
//	record*    the layout of a record (record_layout.go), and the merge (record_denials.go)
//	fold*      the fold; begin with fold.go, fold_marks.go and fold_grants.go
//	summary*   the same fold without the history
//
// For replays, read fold_replay_dating.go first. README.md lists every file, and covers rejected
// alternatives, trade-offs and limits.
package rules
