// Package restore provides the mechanisms for restoring a backup through the Raft log.
//
// A [Spool] holds the upload on disk. [CheckCapacity] verifies that the restore fits the memory and
// disk of every member. It runs before the first piece is proposed, because a member that runs out
// of memory would do so again at each start, when it replays the pieces from its log. A [Barrier]
// then paces the sender by the slowest member.
package restore
