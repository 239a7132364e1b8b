// Package simulate tests long, ordinary histories. It models three years of a shop against a server
// and a replica, and compares the answers with a naive oracle every night. It complements
// store/enumerate, which tries all short histories.
//
// People answer the banner at each visit, save their preferences, order, log in and out, change
// their address, and have their data erased. The shop delivers some events late or twice, its CRM
// replays what it knows, and the policy changes every 30 days. The server's clock follows the
// simulated time, so arrival times and expiries are real.
//
// The simulation runs once for each way of timestamping events:
//
//	true     Each event has its true time. Any event may arrive late, twice and out of order.
//	stamped  As the SDKs send: an event that allows has the sender's time and stamped, and an
//	         opt-out has no time. Consents may arrive late or twice.
//	none     No event has a time. Events arrive in order, and consents may arrive again.
//
// TestPublisherForgets models a publisher instead, whose visitors leave for years. It sends
// everything to two tenants, of which only one deletes records by forget_after, and compares their
// answers. They may differ only by the two limits in docs/retention.md.
//
// # What to read
//
// Begin with oracle_test.go: the last thing that a person really said decides. The other files,
// without their _test.go:
//
//	people      what people do
//	delivery    how and when their statements reach the server
//	crm         what the CRM replays
//	policy      the shop's permissions
//	replica     the server, and its clock
//	simulate    the test, and the course of a day
//	report      what a failure prints
//	forgetting  the publisher
//	visitors    what its visitors do, and what its systems replay
//
// # How to run it
//
//	go test ./server/simulate -short         # a few people for 400 days
//	go test ./server/simulate                # three years, as .ci/run does
//	go test ./server/simulate -people 200 -days 2000 -run TestShop/stamped
//	go test ./server/simulate -v -person 7   # one person, with a trace of all calls
//
// CONSENTD_SEED repeats a run. A person's life depends only on the seed and on the person's number,
// so it is the same alone, in a crowd, and in a shorter run.
//
// # When it fails
//
// A failure prints the earliest wrong decision of each kind, the calls that led to it, and a
// command to reproduce it. Consult the manual to determine whether the server or the oracle is
// wrong. Never change the oracle to match a bug.
//
// # Limits
//
// There is one replica, and nothing fails. A replica doesn't trust a clock that jumps unless other
// replicas confirm it, so the shop's replica never removes evidence or request ids that are due.
// The publisher restores no backup: store/enumerate tries restores and races.
package simulate
