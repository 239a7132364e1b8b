// Package simulate tests long, realistic histories. It runs three simulated years of an online shop
// against a single-replica server, and compares the answers with a naive oracle after each day. It
// complements store/enumerate, which exhaustively tests short histories.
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
//	none     No event has a time, so the request id dates a consent. Events arrive in order, and
//	         consents may arrive again.
//
// TestPublisherForgets models a publisher whose visitors may stay away for years. It sends the same
// traffic to two tenants, only one of which sets forget_after. Their answers must match, except for
// the two limitations in docs/retention.md.
//
// TestOptOutTimes plays short random histories of all kinds of opt-outs and revocations, and
// compares each id's latest opt-out time with an oracle of its own.
//
// # What to read
//
// Start with oracle_test.go, which derives the expected decision from the person's most recent
// actual choice. The other _test.go files are:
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
//	LONG=1 go test ./server/simulate -short         # a few people for 400 days
//	LONG=1 go test ./server/simulate                # three years, as .ci/run does
//	LONG=1 go test ./server/simulate -people 200 -days 2000 -run TestShop/stamped
//	LONG=1 go test ./server/simulate -v -person 7   # one person, with a trace of all calls
//
// Set CONSENTD_SEED for a different run. Each person's actions depend only on the seed and the
// person's number, not on the population size or the length of the run.
//
// # When it fails
//
// A failure prints the earliest wrong decision of each kind, the calls that led to it, and a
// command to reproduce it. Consult the manual to determine whether the server or the oracle is
// wrong. Never change the oracle to match a bug.
//
// # Limits
//
// The simulation has one replica and injects no faults. A replica distrusts a clock jump unless
// other replicas confirm it, so the shop's replica never removes expired evidence or request ids.
// The publisher never restores a backup; store/enumerate covers restores and races.
package simulate
