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
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
)

// finalRulesFile is in the data directory. Versions that don't know the file ignore it.
const finalRulesFile = "final.rules"

// UpgradeHold keeps a cluster at its current rules until an operator finalizes the upgrade, so that
// every replica can still be rolled back.
//
// A replica that holds upgrades reports only the cluster's final rules, as if it had the older
// version. So the RulesGate of every other member stays closed, also after a leader failover and
// while that replica is down.
//
// The final rules are the newest rules version that the cluster has used or an operator has
// finalized. They never decrease. Each replica persists them, and adopts newer ones from peer
// reports. The RulesGate still requires every member to support them.
type UpgradeHold struct {
	dir   *datadir.Dir
	known consent.Rules // the newest rules that this replica knows
	isSet bool          // whether --hold-upgrade is set

	final  atomic.Uint32 // the final rules, once they are on disk
	saving sync.Mutex
}

// OpenUpgradeHold reads the final rules in a data directory. Without a valid file, they are the
// rules of the last release, until another member reports newer ones.
func OpenUpgradeHold(dir *datadir.Dir, known consent.Rules, isSet bool) *UpgradeHold {
	text, _ := dir.ReadChecked(finalRulesFile)
	saved, _ := strconv.ParseUint(strings.TrimSpace(text), 10, 32) // 0 without the file

	h := &UpgradeHold{dir: dir, known: known, isSet: isSet}
	h.final.Store(uint32(max(consent.Rules(saved), consent.OldestRules)))
	return h
}

// Final returns the cluster's final rules, as far as this replica knows.
func (h *UpgradeHold) Final() consent.Rules { return consent.Rules(h.final.Load()) }

// Accepted returns the newest rules that this replica lets the cluster use.
func (h *UpgradeHold) Accepted() consent.Rules {
	if h.isSet {
		return min(h.Final(), h.known)
	}
	return h.known
}

// Advance raises the final rules version. It ignores older versions.
func (h *UpgradeHold) Advance(rules consent.Rules) error {
	if rules <= h.Final() {
		return nil // lock-free fast path, taken by every write
	}

	h.saving.Lock()
	defer h.saving.Unlock()
	rules = max(rules, h.Final())
	if err := h.dir.WriteChecked(finalRulesFile, fmt.Sprintln(uint32(rules))); err != nil {
		return fmt.Errorf("failed to save the cluster's rules: %w", err)
	}
	h.final.Store(uint32(rules))
	return nil
}

// FillReport adds the rules to this replica's report.
func (h *UpgradeHold) FillReport(report *peerv1.ReportResponse) {
	report.Rules = uint32(h.Accepted())
	report.FinalRules = uint32(h.Final())
	if h.isSet {
		report.HeldRules = uint32(h.known)
	}
}

// Observe adopts the final rules in another member's report. If that member still holds rules that
// are final, Observe corrects the report, so that a new or lagging member doesn't close the gate.
func (h *UpgradeHold) Observe(report *peerv1.ReportResponse) {
	_ = h.Advance(consent.Rules(report.GetFinalRules())) // the next report retries it
	report.Rules = max(report.GetRules(), min(report.GetHeldRules(), uint32(h.Final())))
}

// Finalize makes the newest rules of any member final. It returns consent.ErrUpgrade if a member
// doesn't support them, or is unreachable.
func (h *UpgradeHold) Finalize(members []health.Member) error {
	newest := h.known
	for i := range members {
		newest = max(newest, knownRules(members[i].Report))
	}

	var reasons []string
	for i := range members {
		switch m := &members[i]; {
		case m.Report == nil && h.Final() < newest:
			// The member may be in the middle of a rollback.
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

// knownRules returns the newest rules that a member knows, whether it holds them or not.
func knownRules(report *peerv1.ReportResponse) consent.Rules {
	return consent.Rules(max(report.GetRules(), report.GetHeldRules()))
}
