package cluster

// chaosBug is a deliberate bug, with the faults that expose it. Its code is in testdata/bugs.
type chaosBug struct {
	name   string
	faults []string
}

var chaosBugs = []chaosBug{
	{"skip the sync of the log", []string{"power loss of all"}},
	{"acknowledge before the leader's sync", []string{"power loss within the leader's sync"}},
	{"acknowledge before commit", []string{"leader can't send", "leader cut off by a coup"}},
	{
		"call lost leadership not written",
		[]string{"leader can't hear", "leader cut off by a coup"},
	},
	{"read under the lease", []string{"leader cut off by a coup"}},
	{"trust VerifyLeader", []string{"leader cut off by a coup"}},
	{"join a round that has begun", []string{"slow links"}},
	{"stamp freshness when it was answered", []string{"slow links"}},
	{
		"answer before the first proof",
		[]string{"power loss of a follower", "learner away past the log"},
	},
	{"forget the staleness bound", []string{"follower cut off"}},
	{
		"lead before the term start is applied",
		[]string{"commits untold", "kill of the leader", "slow disks"},
	},
	{"skip an entry", []string{"snapshots"}},
	{
		"apply again what is applied",
		[]string{"learner away past the log", "power loss of a follower"},
	},
	{"read the clock while applying", []string{"snapshots"}},
	{"forget request ids", []string{"leader can't send", "leader can't hear"}},
	{"repeat with a new request id", []string{"leader can't send", "leader can't hear"}},
	{"count records of moments to come", []string{"stream messages slow"}},
	{"forget the floors", []string{"fills slow"}},
	{"raise the floors late", []string{"fills slow"}},
	{"keep the floors over a gap", []string{"near caches cut off"}},
	{"let policies take effect early", []string{"fills slow"}},
	{"take messages out of turn", []string{"stream messages lost"}},
	{"forget the age of a proof", []string{"follower cut off", "slow links"}},
	{"answer without a round", []string{"stream messages slow"}},
	{"date a record by what was asked for", []string{"stream messages slow"}},
	{"forget the staleness bound of near caches", []string{"near caches cut off"}},
	{"forget changes", []string{"fills slow"}},
	{"take a fill's position late", []string{"fills slow"}},
	{"pong before its changes", []string{"stream messages doubled"}},
	{"answer from the front without judging", []string{"fills slow"}},
}
