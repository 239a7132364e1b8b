// Package enumerate is the specification of consentd's answers, as a test. It states the promises
// of the manual, applies all short histories of events to a store, and compares the answers with
// each promise. Nothing is random, so it never fails by luck.
//
// # What to read
//
// Begin with promises_test.go: each promise has a sentence, an example and a predicate. The
// predicates know the manual, and neither records nor folding.
//
// A history is written as "grant a; withdraw a; nightly#1": the id a consents, withdraws, and then
// step 1 is sent again without a date. Each such kind of step is a letter. A topic has an alphabet
// of letters, a length, and the policies by which each history is asked.
//
// The other files, without their _test.go:
//
//	may_allow, must_allow       when an ALLOW is justified, and when it is owed
//	story, view, links          which steps apply, from when, and for which ids
//	letters, history            the notation
//	topics, policies, questions what is tried, and what is asked
//	search, trial               the enumeration, and the answers that a promise compares
//	batch, writes, replica      how histories get into a store
//	forgetting                  the same histories with and without the deletions of forget_after
//	enumerate, report, commands the tests, and what they print
//	bugs                        a deliberate bug for each promise
//
// # How to run it
//
//	go test ./store/enumerate -short           # one step shorter, as make test does
//	go test ./store/enumerate                  # the full length, as .ci/run does
//	make enumerate DEEPER=1 TOPICS='^links$'   # a step more takes some 20 times as long
//	go test ./store/enumerate -v -patterns     # all shortest patterns, one a line
//	go test ./store/enumerate -v -history 'links: link a b; withdraw b; unlink a'
//
// # When it fails
//
// The manual decides whether the product is wrong, or the promise too broad. Never narrow a promise
// to fit a bug.
//
// # Limits
//
// Histories with equal answers aren't merged, because hidden state causes most bugs. The last
// step of a longest history is mostly a preview, so the promises that ask the store again reach one
// step less. The server isn't part of the test: a consent string is recorded as the events that the
// server chooses in the plain cases. Only the newest rules are tried.
package enumerate
