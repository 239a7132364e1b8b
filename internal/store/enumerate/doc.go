// Package enumerate is an executable specification of consentd's decisions. It states the manual's
// promises as predicates, applies all short event histories to a store, and checks the decisions
// against each promise. It is deterministic.
//
// # What to read
//
// Start with promises_test.go. A promise is a guarantee from the manual, with a description, an
// example and a predicate. The predicates are based on the manual alone, not on how the store
// computes its records.
//
// A history is written as "grant a; withdraw a; nightly#1": the id "a" consents, withdraws, and
// then step 1 is replayed without a date. The code calls each kind of step, such as "grant a", a
// letter. A topic is one search space: the letters to combine, the maximum history length, and the
// policies under which each history is checked.
//
// The other files (the _test.go suffix is omitted):
//
//	may_allow, must_allow       when an ALLOW is justified, and when it is required
//	story, view, links          which steps apply, from when, and for which ids
//	letters, history            the notation
//	topics, policies, questions the inputs and checks
//	search, trial               the enumeration, and the answers that a promise compares
//	batch, writes, replica      how histories get into a store
//	forgetting                  the same histories with and without the deletions of forget_after
//	enumerate, report, commands the tests, and what they print
//	bugs                        a deliberate bug for each promise
//
// # How to run it
//
// In this directory:
//
//	LONG=1 go test -short         # one step shorter
//	LONG=1 go test                # the full length, as .ci/run does
//	LONG=1 go test -v -patterns   # all shortest patterns, one per line
//	go test -v -history 'links: link a b; withdraw b; unlink a'
//
// In the repository's root:
//
//	make enumerate DEEPER=1 TOPICS='^links$'   # each extra step takes about 20 times as long
//
// # When it fails
//
// Consult the manual to decide whether the product is wrong or the promise (the tested property) is
// too broad. Never narrow a promise to fit a bug.
//
// # Limits
//
// The search doesn't prune histories with equal results, because most bugs come from hidden state.
// The last step of a maximum-length history is usually a dry run, so properties that query the
// store afterward are tested only on shorter histories. The server isn't tested: a consent string
// is recorded as the events that the server would derive in simple cases. Only the newest rules
// version is tested.
package enumerate
