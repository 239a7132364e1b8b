package membership

import (
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/consentd/consentd/cluster/internal/datadir"
	"github.com/consentd/consentd/cluster/internal/membership/health"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/version"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
)

// finalRulesFile stores the finalized rules version in the data directory. Older versions ignore
// it.
const finalRulesFile = "final.rules"

// UpgradeHold keeps a cluster at its current rules until an operator finalizes the upgrade, so that
// every replica can still be rolled back.
//
// With --hold-upgrade, a replica reports the cluster's finalized rules version instead of the
// newest one that it supports. Every member's RulesGate then rejects newer rules, even after a
// failover or while that replica is down.
//
// A rules version becomes final when the cluster uses it, or an operator finalizes it. The
// finalized version never decreases. Each replica persists it, and adopts a newer one from peer
// reports. Even then, the RulesGate allows a version only if every member supports it.
type UpgradeHold struct {
	dir   *datadir.Dir
	known version.Rules // the newest rules version that this replica supports
	isSet bool          // whether --hold-upgrade is set

	final  atomic.Uint32 // the finalized rules version; updated after it is persisted
	saving sync.Mutex
}

// OpenUpgradeHold loads the finalized rules version from a data directory. If the file is missing
// or invalid, it uses version.OldestRules until another member reports a newer version.
func OpenUpgradeHold(dir *datadir.Dir, known version.Rules, isSet bool) *UpgradeHold {
	text, _ := dir.ReadChecked(finalRulesFile)
	saved, _ := strconv.ParseUint(strings.TrimSpace(text), 10, 32) // 0 if the file is missing

	h := &UpgradeHold{dir: dir, known: known, isSet: isSet}
	h.final.Store(uint32(max(version.Rules(saved), version.OldestRules)))
	return h
}

// Final returns the newest rules version that the cluster is known to have finalized.
func (h *UpgradeHold) Final() version.Rules { return version.Rules(h.final.Load()) }

// Accepted returns the newest rules version that this replica lets the cluster use.
func (h *UpgradeHold) Accepted() version.Rules {
	if h.isSet {
		return min(h.Final(), h.known)
	}
	return h.known
}

// Advance raises and persists the finalized rules version. It never lowers it.
func (h *UpgradeHold) Advance(rules version.Rules) error {
	if rules <= h.Final() {
		return nil // lock-free fast path, taken by every write
	}

	h.saving.Lock()
	defer h.saving.Unlock()
	rules = max(rules, h.Final())
	if err := h.dir.WriteChecked(finalRulesFile, fmt.Sprintln(uint32(rules))); err != nil {
		return fmt.Errorf("failed to save the cluster's rules version: %w", err)
	}
	h.final.Store(uint32(rules))
	return nil
}

// FillReport adds this replica's rules versions to its status report.
func (h *UpgradeHold) FillReport(report *peerv1.ReportResponse) {
	report.Rules = uint32(h.Accepted())
	report.FinalRules = uint32(h.Final())
	if h.isSet {
		report.HeldRules = uint32(h.known)
	}
}

// Observe adopts the finalized rules version from another member's report. A member that hasn't yet
// learned of a finalization still reports the older version, which would make the RulesGate reject
// writes. Observe therefore raises report.Rules to the finalized version, as far as the member
// supports it.
func (h *UpgradeHold) Observe(report *peerv1.ReportResponse) {
	_ = h.Advance(version.Rules(report.GetFinalRules())) // retried with the next report
	report.Rules = max(report.GetRules(), min(report.GetHeldRules(), uint32(h.Final())))
}

// Finalize finalizes the newest rules version that any member supports. It returns
// consent.ErrUpgrade if another member doesn't support that version or is unreachable.
func (h *UpgradeHold) Finalize(members []health.Member) error {
	newest := h.known
	for i := range members {
		newest = max(newest, knownRules(members[i].Report))
	}

	var reasons []string
	for i := range members {
		switch m := &members[i]; {
		case m.Report == nil && h.Final() < newest:
			// Don't finalize while a member is unreachable, because it may be being rolled back.
			reasons = append(reasons, m.ID+" doesn't respond")
		case m.Report != nil && knownRules(m.Report) < newest:
			reasons = append(reasons, m.ID+" runs consentd "+m.Report.GetVersion())
		}
	}
	if len(reasons) > 0 {
		return fmt.Errorf("%w: %s: start these replicas with the new version, or remove any that "+
			"are permanently lost, and then finalize the upgrade",
			consent.ErrUpgrade, strings.Join(reasons, "; "))
	}

	return h.Advance(newest)
}

// knownRules returns the newest rules version that a member supports, ignoring --hold-upgrade.
func knownRules(report *peerv1.ReportResponse) version.Rules {
	return version.Rules(max(report.GetRules(), report.GetHeldRules()))
}
