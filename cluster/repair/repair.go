// Package repair builds the advice for a data directory that can't rejoin its cluster.
//
// Such a directory may hold the only copy of an opt-out, and no replica can rule that out. So every
// error, log line and status gives the same instruction: merge the directory, and then start empty.
package repair

import "strings"

// StartEmpty is the last step of every repair. It follows "start it" or "start n1".
const StartEmpty = "with an empty data directory and the same pseudonym key"

// OtherDeployment is the warning before any merge across clusters.
const OtherDeployment = "Never merge data of another deployment, such as staging"

// MismatchGuide refers to the manual's section about a cluster mismatch.
const MismatchGuide = "see \"Cluster mismatch\" in docs/repair.md"

// RestartClients is the step after the creation of a new cluster.
const RestartClients = "restart the clients that docs/repair.md lists under \"Restart the clients\""

// AnyDirectory stands for the flags of a merge on another machine. They include an address, because
// the default is that of the stopped replica.
const AnyDirectory = "--data-dir DIR --addr ADDR"

const merge = "consentd cluster merge"

// Merge returns the merge command for a source: a file, or the flags of a data directory.
func Merge(source string) string { return merge + " " + source }

// IsMerge reports whether Merge has built a command.
func IsMerge(command string) bool { return strings.HasPrefix(command, merge+" ") }

// Steps returns the instruction for a stopped replica, as a sentence without its final period.
func Steps(commands ...string) string {
	return "Run '" + strings.Join(commands, "', then '") + "' on its machine, and start it " +
		StartEmpty
}

// MergeFirst returns Steps for a replica with data, preceded by the reason.
func MergeFirst(commands ...string) string {
	return "Its data directory may hold opt-outs that the cluster lacks. " + Steps(commands...)
}

// OtherCluster names the two cases of a cluster mismatch in which MergeFirst is the wrong advice.
// address is that of a replica of the running cluster.
func OtherCluster(address string) string {
	addr := " --addr " + address
	return OtherDeployment + ". If the running cluster started empty by mistake, run " +
		"'consentd cluster backup new.backup" + addr + "', stop all replicas, start them on " +
		"their original data directories, run '" + Merge("new.backup") + addr + "', and replay " +
		"the opt-outs since that backup. If some of those directories are lost, " + MismatchGuide
}
