package health

import (
	"fmt"
	"slices"

	"github.com/consentd/consentd/cluster/internal/raftconf"
)

// StateComparison is the result of comparing one member's state with the other members'.
type StateComparison struct {
	Differing []Member // the members whose records differ
	Index     uint64   // the highest log index at which the records differ
	Compared  uint64   // the highest log index that was compared, or 0

	// Majority holds the voters in Differing that agree with each other, if they form a quorum.
	Majority []Member
}

// CompareStates compares a member's checksums with those of all members of the same version.
func (c *Cluster) CompareStates(of *Member) StateComparison {
	result := StateComparison{Compared: c.newestCompared(of)}
	result.Differing, result.Index = c.otherStates(of)

	opponents := c.agreeingVoters(result.Differing, result.Index)
	if len(opponents) >= raftconf.QuorumSize(len(c.Voters())) {
		result.Majority = opponents
	}
	return result
}

// otherStates returns the members whose state differs from the given member's, and the highest
// index at which a difference was found.
func (c *Cluster) otherStates(than *Member) (differing []Member, index uint64) {
	for _, m := range c.Members {
		if m.Report.GetVersion() != than.Report.GetVersion() {
			// Different versions may legitimately store different records.
			continue
		}
		if after, differs := m.differsFrom(than); differs {
			differing = append(differing, m)
			index = max(index, after)
		}
	}
	return differing, index
}

// newestCompared returns the highest index at which a member's checksum can be compared with
// another member's, or 0.
func (c *Cluster) newestCompared(than *Member) (index uint64) {
	for _, m := range c.Members {
		if m.ID != than.ID && m.Report.GetVersion() == than.Report.GetVersion() {
			after, _ := m.differsFrom(than)
			index = max(index, after)
		}
	}
	return index
}

// differsFrom compares two members' checksums at the highest index that both have reported. It
// returns 0 and false if they have no index in common.
func (m *Member) differsFrom(other *Member) (index uint64, differs bool) {
	for _, own := range slices.Backward(m.Report.GetChecksums()) {
		if sum, ok := other.checksumAt(own.GetIndex()); ok {
			return own.GetIndex(), sum != own.GetSum()
		}
	}
	return 0, false
}

// agreeingVoters returns the largest group of voters with the same state checksum at index.
func (c *Cluster) agreeingVoters(among []Member, index uint64) (largest []Member) {
	bySum := map[uint64][]Member{}
	for _, m := range among {
		sum, ok := m.checksumAt(index)
		if !ok || !m.Voter {
			// As with commits, only voters count toward the quorum.
			continue
		}

		bySum[sum] = append(bySum[sum], m)
		if len(bySum[sum]) > len(largest) {
			largest = bySum[sum]
		}
	}
	return largest
}

// checksumAt returns the member's state checksum at index, if it was reported.
func (m *Member) checksumAt(index uint64) (sum uint64, ok bool) {
	for _, s := range m.Report.GetChecksums() {
		if s.GetIndex() == index {
			return s.GetSum(), true
		}
	}
	return 0, false
}

// DifferentState describes how a member's state diverges, as a phrase to print after its id. It
// returns "" if the member agrees with a quorum.
func (c *Cluster) DifferentState(m *Member) string {
	differing, index := c.otherStates(m)
	if len(differing) == 0 {
		return ""
	}

	// If no quorum agrees on a state, flag every diverging member, because any of them may be
	// wrong.
	largest := c.agreeingVoters(c.Members, index)
	if len(largest) >= raftconf.QuorumSize(len(c.Voters())) {
		sum, _ := m.checksumAt(index)
		majoritySum, _ := largest[0].checksumAt(index)
		if sum == majoritySum {
			return ""
		}
	}
	return fmt.Sprintf("has different records than %s after entry %d", JoinIDs(differing, " and "),
		index)
}
