package peerstate

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/cluster/internal/datadir"
	"github.com/consentd/consentd/cluster/internal/raftfix"
	"github.com/consentd/consentd/cluster/repair"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
)

// DescribeStop describes why a member stopped and how to recover.
func DescribeStop(s *consentv1.MemberStop) string {
	text := s.GetError()
	if s.GetHasLastCopy() {
		text += ". This replica may have the last copy of acknowledged writes, including " +
			"withdrawals"
		if since := s.GetMissingSince(); since != nil {
			text += ", since " + since.AsTime().Format(time.RFC3339)
		}
	}

	commands := s.GetCommands()
	switch {
	case len(commands) == 0:
		return text
	case repair.IsMerge(commands[0]) && !s.GetHasLastCopy():
		text += ". " + repair.MergeFirst(commands...)
	default:
		text += ". " + repair.Steps(commands...)
	}
	return text + ". If there is no leader, follow the advice in 'consentd cluster status' instead"
}

// NeedsReplacement reports whether a member has stopped permanently, and can only rejoin with an
// empty data directory. Only such stops have recovery commands.
func NeedsReplacement(s *consentv1.MemberStop) bool { return len(s.GetCommands()) > 0 }

// IsLoss reports whether a stopped member holds acknowledged writes that the cluster has lost.
// HasLastCopy alone isn't enough: it is also set for a member whose records diverged, in which case
// the majority is probably correct.
//
// IsLoss has to match on the error text, which hasn't changed since version 0.4.0.
func IsLoss(stop *consentv1.MemberStop) bool {
	return stop.GetHasLastCopy() &&
		strings.Contains(stop.GetError(), raftfix.ErrCommittedLost.Error())
}

// lossError returns the error that checks fail with while acknowledged writes are missing, or nil
// if none are. To fit in a gRPC status, it lists the recovery steps for one member at a time.
func lossError(stopped map[string]*peerv1.StoppedMember) error {
	for _, id := range slices.Sorted(maps.Keys(stopped)) {
		if stop := stopped[id].GetStop(); IsLoss(stop) {
			return apierrors.WithText(consent.ErrLostWrites, describeLoss(id, stop))
		}
	}
	return nil
}

// describeLoss returns the error message, with recovery steps, for a stopped member that holds
// writes which the cluster has lost.
func describeLoss(id string, stop *consentv1.MemberStop) string {
	commands := stop.GetCommands()
	removal := "consentd cluster remove " + id
	if len(commands) > 0 {
		// Prefer the remove command from the stop notice, because it includes --addr.
		removal = commands[len(commands)-1]
	}

	since := ""
	if stop.GetMissingSince() != nil {
		since = " since " + stop.GetMissingSince().AsTime().Format(time.RFC3339)
	}

	return fmt.Sprintf("%s, and answers no checks until they are merged or abandoned. Stop %s. "+
		"%s. If its data is gone, first replay all opt-outs and erasures%s, and then run '%s "+
		"--gone-for-good'. These commands need a leader",
		raftfix.ErrCommittedLost, id, repair.Steps(commands...), since, removal)
}

// CarryLosses copies the stop notices that report lost writes from a replica's data directory to
// the copy from which force-new creates a cluster, because that cluster still lacks those writes.
// It omits the copied replica's own notice, because the new cluster has that replica's data.
func CarryLosses(from, to *datadir.Dir) error {
	_, stopped := readFile(from)
	maps.DeleteFunc(stopped, func(id string, note *peerv1.StoppedMember) bool {
		return !IsLoss(note.GetStop()) || id == from.NodeID()
	})

	// Save the id of the cluster that the stopped member belonged to, so that NoteRestore can
	// recognize the member's backup. Keep an id that was saved by an earlier force-new recovery.
	for _, note := range stopped {
		note.FormerClusterId = cmp.Or(note.GetFormerClusterId(), from.Binding().ClusterID)
	}
	return writeFile(to, nil, stopped)
}

// ReadStops returns the stop notices stored in a data directory, by member id. Unlike Open, it
// doesn't log an error about lost writes.
func ReadStops(dir *datadir.Dir) map[string]*peerv1.StoppedMember {
	_, stopped := readFile(dir)
	return stopped
}
