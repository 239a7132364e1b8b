package raftconf

import (
	"testing"

	"github.com/hashicorp/raft"
)

// A missing member must not count as a voter, even though the zero raft.Server has Voter suffrage.
func TestMissingMemberIsNotAVoter(t *testing.T) {
	servers := []raft.Server{Voter("n1", "a"), {ID: "l1", Suffrage: raft.Nonvoter}}
	for id, want := range map[string]struct {
		isVoter bool
		others  int
	}{"n1": {true, 1}, "l1": {false, 1}, "n9": {false, 2}} {
		entry, others := Split(servers, id)
		if IsVoter(entry) != want.isVoter || len(others) != want.others {
			t.Errorf("Split(%q) = %v, %v, want %+v", id, entry, others, want)
		}
	}
}

func TestQuorumsOverlap(t *testing.T) {
	for voters := 1; voters < 10; voters++ {
		if size := QuorumSize(voters); 2*size <= voters || 2*(size-1) > voters {
			t.Errorf("QuorumSize(%d) = %d, want the smallest majority", voters, size)
		}
	}
}
