// Package consent holds the decision rules of consentd. It parses policies, folds a person's events
// into a small record, and decides from a policy, a record and a time whether a use of the person's
// data is allowed.
//
// Every replica runs this code on the same input, and has to get the same output for ever. So the
// package does no I/O, reads no clock, starts no goroutine and writes no log. The caller supplies
// times and histories, and stores the results. Package store is that caller in consentd. An
// application that only asks for decisions needs package client instead.
//
//	document ─ParsePolicy─▶ Policy ─Bind─▶ bound Policy ─┐
//	                                                     ├─Decide, Explain─▶ Decision
//	event ─ValidateEvent─▶ Event ─Fold─▶ Record ─────────┘
//
// # Usage
//
// First, parse a policy, and bind it to a tenant's [Names]. A record has numbers in the place of
// names such as "newsletter/email", and [Policy.Bind] assigns these numbers. The snippets leave out
// error handling. The package's example runs the same steps.
//
//	policy, err := consent.ParsePolicy(document)
//	policy, names, err := policy.Bind(1, nil)
//
// Second, fold each event into the record of its id. The nil [Record] stands for an id without
// events. Validate the event, give it a time, and add its names before:
//
//	err := consent.ValidateEvent(event)
//	event = event.Clamped(now)
//	names, err = names.AddScope(event.Scope)
//	c := consent.FoldContext{Names: names}
//
//	keep := true
//	if event.DependsOnHistory(record) {
//		record, effect, keep = consent.FoldLate(record, history, event, c)
//	} else {
//		record, effect = consent.Fold(record, event, c)
//	}
//	if keep {
//		history = append(history, event)
//	}
//
// Third, decide. [Decide] reads only the record, and doesn't allocate. [Explain] evaluates the same
// rules, and also returns each rule that denies, with a remedy.
//
//	permission := policy.Permission("newsletter/email")
//	decision := consent.Decide(permission, record, consent.Question{}, now)
//
// Store histories and records, but never a decision. A new policy or the passing of time may change
// it without any event.
//
// # Records
//
// A record is a slice of 64-bit words: a header, up to four grants for each permission, and facts.
// A grant is a consent that still applies. A fact is any other word, with a kind, a name and a
// value. A record keeps no evidence and few past events. The history has those.
//
// A blocking event can only take permissions away: an opt-out, a bounce, a restriction, or a
// consent that was found invalid. The record keeps the latest time of each kind of blocking event
// for each name. Such a fact is a mark. A maximum doesn't depend on the order of arrival, so a late
// withdrawal has the same result as a prompt one.
//
// All other events are folded in the order of their times. Among the events of one instant,
// blocking events come last, and so win. Four functions fold, and they have to agree:
//
//   - [Fold] adds an event that is newer than the record, and needs nothing but the record.
//   - [FoldLate] folds the whole history again, so the event may belong anywhere in it.
//   - [FoldTogether] does that once for many events.
//   - [FoldWithSummary] uses a summary in the place of a history that is too long to read. If the
//     summary isn't enough, it says so, and the caller falls back to FoldLate.
//
// An erasure removes consents and attributes. It keeps blocking events, and the events that lift
// them. A retraction takes back an event that was recorded by mistake.
//
// # Replays
//
// Anna consents on Monday, and opts out on Tuesday. On Wednesday the CRM sends her consent again,
// without a date. If that event applied from its arrival, it would undo her opt-out.
//
// So an event that may allow something, and has no time of its own, is first compared with the
// history. Each event makes one or more statements, and each statement has a key. For a consent,
// that is its permission and its reference, and the pair is called a submission. The first
// statement with a key is the original. A later one is a replay, and applies from the time of its
// original. An exact replay equals its original apart from the time, so the history needn't keep
// it. A blocking event never gets an earlier time, because it would then deny less.
//
// Attributes are different, because they can change and change back. An attribute is a replay only
// if it equals the latest value from the same source. The same holds for a revocation without a
// reference.
//
// The history may lack the original, as after an erasure. The caller then keeps its time under a
// hash of its key, and the fold asks for it through [FoldContext].
//
// # Several ids of a person
//
// Each id has its own history and its own record. [Record.WithDenialsOf] merges the record of
// another id into it, so Decide needs no rule about ids. The merge adds the other id's blocking
// events, and its attributes that restrict what is allowed. It dates the replays of the other id's
// consents, and ends the consents that were used up there. It never adds a consent.
//
// Linked ids are merged when an event is written: [LinkedID.Served] has their histories, and finds
// replays exactly. The aliases that a check names are merged during that check:
// [Record.WithFurtherIDs] has only their records, and finds replays by short hashes.
//
// An id is reassigned when it passes to another person, as a phone number does. The caller records
// that as the invalidation of all consents, followed by an unlink.
//
// # Invariants
//
//  1. The zero value of every type denies or means none. An unknown state, basis or rule allows
//     nothing.
//  2. [Policy] and [Names] are immutable, so they are read without locks.
//  3. A number in Names never changes its meaning, because records refer to it.
//  4. A document that was accepted once is accepted by every later version, with the same meaning.
//     New keys and stricter checks belong to newer [Rules].
//  5. Invalid input ends in an error, never in a panic. Each decoder has a fuzz target.
//  6. Adding a blocking event never turns DENY into ALLOW, in any order of arrival.
//     TestDenialNeverAllows names four limits. A fifth: an opt-out makes the next revocation of its
//     own source new.
//  7. Only a new event, a deliberate correction, a new policy, or a date that the law, the policy
//     or the consent names turns DENY into ALLOW. Replaying, linking, moving, renaming, erasing and
//     restoring never do. The exception: an erasure removes a child's age, so their next consent is
//     an adult's. Package store/enumerate tests this.
//
// # Versions
//
// [Rules] number the versions of the fold, and each record names the rules that folded it.
// [Record.Downgrade] and [Policy.Downgrade] convert for older sidecars, and deny whatever these
// can't express. [Record.Upgrade] converts the records that a sidecar gets from an older replica.
//
// # Terms
//
// The code uses these terms:
//
//	subject      one id of a person
//	denial       in names such as IsDenial, a blocking event
//	revocation   an event that lifts an opt-out, or ends another blocking event
//	terms        the conditions of a consent, above all its start and end dates
//	stamped      dated by a clock on sending or arrival, so the event has no time of its own
//	undated      dated by the list that the event was imported from
//
// Some released names keep an older term:
//
//	Repeat, Restate      replay; in IsSafeToRepeat, a retry
//	Form                 submission
//	Lifting              revocation
//	Handover, GivenUp    reassignment
//	FurtherIDs           aliases
//
// # Reading the source
//
// kinds.go has a line for each kind of event, and scope.go decides which permissions an event
// applies to. All other code asks these two files. The rest is grouped by prefix:
//
//	policy*    parsing and checking a policy
//	decide*    the decision table; begin with decide.go and decide_rules.go
//	explain*   the same table, with texts and remedies
//	record*    the layout of a record (record_layout.go), and the merge (record_denials.go)
//	fold*      the fold; begin with fold.go, fold_marks.go and fold_grants.go
//	summary*   the same fold without the history
//
// For replays, read fold_statements.go first. DESIGN.md has the rejected alternatives, the
// trade-offs and the limits.
package consent
