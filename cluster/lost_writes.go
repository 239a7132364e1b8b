package cluster

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/consentd/consentd/cluster/internal/raftfix"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/apierrors"
	"github.com/consentd/consentd/internal/pause"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
)

// A replica that finds acknowledged writes missing in the leader's log stops, and tells the others.
// Any of these writes may be a withdrawal, so from then on every ALLOW may be wrong. The cluster
// answers no check until an operator has restored the writes, or has given them up.
//
// The knowledge is the note about the stopped member (memberNotes). It isn't in the log, because the
// log is what has failed, and there may be no leader. Notes are on disk, travel with reports, and
// outlive force-new.
//
// A replica with such a note returns views with a bound of zero, which are never fresh. So each
// decision fails as it does on stale data. The proofs of freshness and the readiness go on, because
// opt-outs, backups and the repair need them.

// isLoss reports whether a member has stopped with writes that the cluster has lost and hasn't got
// back. A member with other records has a last copy too, but there the majority is probably right.
//
// The error's text tells the two apart. It is the same in the notes that version 0.4.0 sends.
func isLoss(stop *consentv1.MemberStop) bool {
	return stop.GetHasLastCopy() && strings.Contains(stop.GetError(), raftfix.ErrCommittedLost.Error())
}

// lossError returns the error of checks while a note reports a loss, or else nil.
func lossError(stopped map[string]*peerv1.StoppedMember) error {
	var steps []string
	for _, id := range slices.Sorted(maps.Keys(stopped)) {
		stop := stopped[id].GetStop()
		if !isLoss(stop) {
			continue
		}
		steps = append(steps, fmt.Sprintf("Stop the service of %s, and run '%s' on its machine. If "+
			"its data is gone, run 'consentd cluster remove %s --gone-for-good'.",
			id, strings.Join(withoutRemoval(stop.GetCommands()), "', then '"), id))
	}
	if len(steps) == 0 {
		return nil
	}

	return apierrors.WithText(consent.ErrLostWrites, fmt.Sprintf("%s, and answers no check until they "+
		"are restored or given up: see 'consentd cluster status'. %s", raftfix.ErrCommittedLost,
		strings.TrimSuffix(strings.Join(steps, " "), ".")))
}

// LostWrites returns nil, unless the cluster knows that it has lost acknowledged writes. Then it
// returns a consent.ErrLostWrites with the commands that restore them, and no View is fresh.
func (n *Node) LostWrites() error {
	if p := n.freshness.proof.Load(); p != nil {
		return cmp.Or(n.knownLoss(), p.loss)
	}
	return n.knownLoss()
}

// knownLoss returns the lossError of this replica's notes. It takes no lock.
func (n *Node) knownLoss() error {
	if loss := n.notes.loss.Load(); loss != nil {
		return *loss
	}
	return nil
}

// exchangesPerBound is how often the notes are exchanged within the staleness bound. A note goes
// from a follower to the leader, and from there to the other replicas and their sidecars.
const exchangesPerBound = 4

// exchangeNotes fetches the notes of other members until the context ends. A stopping replica tells
// all members that it reaches. The others learn of a loss here, within the staleness bound.
func (n *Node) exchangeNotes(ctx context.Context) {
	for {
		interval := n.stalenessBound() / exchangesPerBound
		if pause.For(ctx, interval) != nil {
			return
		}

		round, cancel := context.WithTimeout(ctx, interval)
		askAll(n.proofPartners(), func(partner Peer) error {
			_, err := n.memberReport(round, partner) // the next round asks again
			return err
		})
		cancel()
	}
}

// proofPartners returns the members with which this replica proves freshness. A replica that reaches
// none of them stops answering anyway.
func (n *Node) proofPartners() []Peer {
	switch leader := n.leader.current.Load(); {
	case leader.isRemote():
		return []Peer{leader.remote}
	case leader.local != nil:
		_, others := splitMembers(n.servers(), n.dir.nodeID)
		return mapped(others, peerOf)
	default:
		return nil
	}
}

// carriedLosses returns the notes that a cluster made by force-new inherits from a former one. The
// new cluster lacks the same writes.
func carriedLosses(
	stopped map[string]*peerv1.StoppedMember, formerClusterID string,
) map[string]*peerv1.StoppedMember {
	maps.DeleteFunc(stopped, func(_ string, note *peerv1.StoppedMember) bool {
		return !isLoss(note.GetStop())
	})
	for _, note := range stopped {
		note.FormerClusterId = cmp.Or(note.GetFormerClusterId(), formerClusterID)
	}
	return stopped
}
