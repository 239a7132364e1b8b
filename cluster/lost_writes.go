package cluster

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/cluster/internal/raftfix"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/apierrors"
	"github.com/consentd/consentd/internal/freshness"
	"github.com/consentd/consentd/internal/pause"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
)

// A replica that finds acknowledged writes missing in the leader's log stops, and tells the others.
// Any of these writes may be a withdrawal, so from then on every ALLOW may be wrong. The cluster
// answers no check until an operator has restored the writes, or has given them up.
//
// The knowledge is the note about the stopped member (memberNotes). It isn't in the log, because
// the log itself has failed, and there may be no leader. Notes are on disk, travel with reports
// (note_exchange.go), and outlive force-new.
//
// A replica with such a note returns views with a bound of zero, which are never fresh. So each
// decision fails as it does on stale data. The proofs of freshness and the readiness go on, because
// opt-outs, backups and the repair need them.

// isLoss reports whether a member has stopped with writes that the cluster has lost and hasn't got
// back. A member that has stopped because its records differ has a last copy too, but in that case
// the majority is probably right.
//
// The error's text tells the two cases apart. It is the same in the notes that version 0.4.0 sends.
func isLoss(stop *consentv1.MemberStop) bool {
	return stop.GetHasLastCopy() &&
		strings.Contains(stop.GetError(), raftfix.ErrCommittedLost.Error())
}

// lossError returns the error of checks while a note reports a loss, or else nil. The error has the
// steps for one member only, so that it fits into a status. After these steps, it has the steps for
// the next member.
func lossError(stopped map[string]*peerv1.StoppedMember) error {
	for _, id := range slices.Sorted(maps.Keys(stopped)) {
		if stop := stopped[id].GetStop(); isLoss(stop) {
			return apierrors.WithText(consent.ErrLostWrites, describeLoss(id, stop))
		}
	}
	return nil
}

// describeLoss returns the text of lossError for a stopped member.
func describeLoss(id string, stop *consentv1.MemberStop) string {
	commands := stop.GetCommands()
	removal := "consentd cluster remove " + id
	if len(commands) > 0 {
		// The member's own command for its removal has the addresses of the other replicas.
		removal = commands[len(commands)-1]
	}

	since := ""
	if stop.GetMissingSince() != nil {
		since = " since " + stop.GetMissingSince().AsTime().Format(time.RFC3339)
	}

	return fmt.Sprintf("%s, and answers no check until they are restored or given up. Stop the "+
		"service of %s, and run once on its machine '%s'. If its data is gone, first record the "+
		"withdrawals%s again, and then run '%s --gone-for-good'. These commands need a leader",
		raftfix.ErrCommittedLost, id, strings.Join(commands, "', then '"), since, removal)
}

// LostWrites returns nil, unless the cluster knows that it has lost acknowledged writes. Then it
// returns a consent.ErrLostWrites with the commands that restore them, and no View is fresh. It
// takes no lock.
func (n *Node) LostWrites() error {
	if loss := n.notes.loss.Load(); loss != nil {
		return *loss
	}
	return nil
}

// repairNoticeTimeout limits how long the reply to a repair waits for the other members.
const repairNoticeTimeout = 3 * time.Second

// waitRepairKnown returns once no member that answers reports the writes of a member as lost.
// Otherwise the operator's next check might advise a second restore, which would drop the consents
// that were given since the first restore.
func (n *Node) waitRepairKnown(ctx context.Context, id string) {
	// The wait ends in time for the caller's deadline, and is limited even if that is far away.
	ctx, cancelMargin := freshness.WithReplyMargin(ctx, repairNoticeTimeout)
	defer cancelMargin()
	ctx, cancel := context.WithTimeout(ctx, repairNoticeTimeout)
	defer cancel()

	reportsLoss := func(m member) bool {
		return slices.ContainsFunc(m.report.GetStopped(), func(note *peerv1.StoppedMember) bool {
			// The losses of other members aren't ended by this repair.
			return note.GetNodeId() == id && isLoss(note.GetStop())
		})
	}
	for slices.ContainsFunc(n.clusterHealth(ctx).members, reportsLoss) {
		if pause.For(ctx, maxBackoff) != nil {
			return
		}
	}
}

// carriedLosses returns the notes that a cluster made by force-new inherits from the former
// cluster, and changes stopped to that end. The new cluster lacks the same writes, except for the
// writes of the survivor, whose data it is made of.
func carriedLosses(
	stopped map[string]*peerv1.StoppedMember, survivor, formerClusterID string,
) map[string]*peerv1.StoppedMember {
	maps.DeleteFunc(stopped, func(id string, note *peerv1.StoppedMember) bool {
		return !isLoss(note.GetStop()) || id == survivor
	})

	// noteRestore recognizes a member's backup by this id. So the oldest id stays.
	for _, note := range stopped {
		note.FormerClusterId = cmp.Or(note.GetFormerClusterId(), formerClusterID)
	}
	return stopped
}
