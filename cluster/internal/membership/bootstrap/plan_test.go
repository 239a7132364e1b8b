package bootstrap

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	peerv1 "github.com/consentd/consentd/proto/peer/v1"
)

func TestNextAction(t *testing.T) {
	t.Parallel()
	const (
		isNew     = peerv1.NodeState_NODE_STATE_NEW
		isJoining = peerv1.NodeState_NODE_STATE_JOINING
		isMember  = peerv1.NodeState_NODE_STATE_MEMBER
	)
	peer := func(
		id string, state peerv1.NodeState, expect uint32, cluster, founder string,
	) peerInfo {
		return peerInfo{api: "api-" + id, IntroduceResponse: &peerv1.IntroduceResponse{
			NodeId: id, Address: "address-" + id, State: state, BootstrapExpect: expect,
			ClusterId: cluster, FounderId: founder,
			Instance: []byte(id),
		}}
	}
	newPeer := func(id string) peerInfo { return peer(id, isNew, 3, "", "") }
	clone := func(s peerInfo, instance, address string) peerInfo {
		c := peer(s.GetNodeId(), s.GetState(), s.GetBootstrapExpect(), s.GetClusterId(),
			s.GetFounderId())
		c.Instance, c.Address = []byte(instance), address
		return c
	}
	unreachable := peerInfo{api: "api-x", err: errors.New("api-x: connection refused")}
	b := newPeer("b").IntroduceResponse
	founder := peer("b", isJoining, 3, "C", "b").IntroduceResponse
	tests := []struct {
		name    string
		self    *peerv1.IntroduceResponse
		answers []peerInfo
		// want is the action ("found", "join" or "wait") with its argument, or an error substring.
		want string
	}{
		{"one id for a replica that has promised and a new one",
			peer("b", isJoining, 4, "C", "b").IntroduceResponse, []peerInfo{
				peer("c", isJoining, 4, "C", "b"), peer("d", isJoining, 4, "C", "b"),
				clone(peer("c", isNew, 4, "", ""), "another", "elsewhere"),
			}, "wait waiting for c (api-c) and c (api-c) to have distinct node ids"},
		{"nobody", b, []peerInfo{unreachable}, "wait waiting for 2 of 3 expected replicas"},
		{"itself", b, []peerInfo{newPeer("b"), unreachable},
			"wait waiting for 2 of 3 expected replicas"},
		{"peer with the same node id", b, []peerInfo{clone(newPeer("b"), "other", "z")},
			"both have the node id b"},
		{"one other at two addresses", b, []peerInfo{newPeer("c"), newPeer("c")},
			"wait waiting for 1 of 3 expected replicas"},
		{"enough, and it is the first", b, []peerInfo{newPeer("d"), newPeer("c")}, "found c d"},
		{"enough, and another is the first", b, []peerInfo{newPeer("a"), newPeer("c")},
			"wait waiting for a (api-a) to bootstrap the cluster"},
		{"duplicate node id", b, []peerInfo{newPeer("c"), clone(newPeer("c"), "other", "z")},
			"wait waiting for c (api-c) and c"},
		{"duplicate address", b, []peerInfo{newPeer("c"), clone(newPeer("d"), "d", "address-c")},
			"shares the address address-c"},
		{"peer with the same address", b,
			[]peerInfo{newPeer("c"), clone(newPeer("d"), "d", "address-b")},
			"shares the address address-b"},
		{"too many", b, []peerInfo{newPeer("c"), newPeer("d"), newPeer("e")},
			"there are 4 new replicas: b, c (api-c), d (api-d), e (api-e)"},
		{"one that expects another number", b, []peerInfo{peer("c", isNew, 5, "", "")},
			"b expects 3 replicas, and c (api-c) expects 5"},
		{"one that only joins", b, []peerInfo{peer("c", isNew, 0, "", ""), newPeer("d")},
			"wait waiting for 1 of 3 expected replicas, not counting those with --join-only, " +
				"--learner or no --bootstrap-expect: c (api-c)"},
		{"a member", b, []peerInfo{newPeer("c"), newPeer("d"), peer("e", isMember, 3, "C", "")},
			"join e"},
		{"members of two clusters", b,
			[]peerInfo{peer("d", isMember, 3, "C", ""), peer("e", isMember, 3, "D", "")},
			"set --join to addresses of one cluster"},
		{"some that have promised", b,
			[]peerInfo{peer("a", isJoining, 3, "C", "a"), peer("c", isJoining, 3, "C", "a")},
			"wait waiting for the cluster that a is bootstrapping"},
		{"founder has lost its data", b, []peerInfo{peer("c", isJoining, 3, "C", "b")},
			"which has since lost its data"},

		{"as founder, new ones", founder, []peerInfo{newPeer("c"), newPeer("a")}, "found a c"},
		{"as founder, one has promised", founder,
			[]peerInfo{newPeer("c"), peer("a", isJoining, 3, "C", "b")}, "found a c"},
		{"as founder, one is missing", founder,
			[]peerInfo{peer("a", isJoining, 3, "C", "b"), unreachable},
			"wait waiting for 1 of 3 expected replicas"},
		{"as founder, all have promised, and one more is new", founder,
			[]peerInfo{peer("a", isJoining, 3, "C", "b"), newPeer("c"),
				peer("d", isJoining, 3, "C", "b")}, "found a d"},
		{"as founder, more are new than are missing", founder,
			[]peerInfo{peer("a", isJoining, 3, "C", "b"), newPeer("c"), newPeer("d")},
			"there are 4 new replicas"},
		{"as founder, one is bound elsewhere", founder,
			[]peerInfo{peer("a", isJoining, 3, "D", "x"), newPeer("c")},
			"wait waiting for 1 of 3 expected replicas"},
		{"as founder, a cluster is there", founder, []peerInfo{peer("a", isMember, 3, "D", "")},
			"start b with an empty data directory"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got, err := nextAction(tt.self, tt.answers)
			if err != nil {
				got = err.Error()
			}
			if got != tt.want && (err == nil || !strings.Contains(got, tt.want)) &&
				!strings.HasPrefix(got, tt.want) {
				t.Errorf("nextAction() = %q, want %q", got, tt.want)
			}
		})
	}
}

func nextAction(self *peerv1.IntroduceResponse, answers []peerInfo) (string, error) {
	c, err := newDiscovery(self, answers)
	if err != nil {
		return "", err
	}
	s, err := c.next()
	if err != nil {
		return "", err
	}
	ids := func(of []peerInfo) (all string) {
		for _, o := range of {
			all += " " + o.GetNodeId()
		}
		return all
	}
	switch {
	case len(s.bootstrap) > 0:
		return "found" + ids(s.bootstrap), nil
	case len(s.join) > 0:
		return "join" + ids(s.join), nil
	default:
		return fmt.Sprint("wait ", s.wait), nil
	}
}
