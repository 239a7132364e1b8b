// Package raftconf provides helpers for the Raft configuration, which lists the members with their
// addresses and voting status.
package raftconf

import "github.com/hashicorp/raft"

// Peer is a member's id and address. It is an alias of an unnamed struct, and so is the same type
// as cluster.Peer.
type Peer = struct {
	ID      string
	Address string
}

// PeerOf returns the id and address of a server.
func PeerOf(s raft.Server) Peer { return Peer{ID: string(s.ID), Address: string(s.Address)} }

// Peers returns the id and address of each server.
func Peers(servers []raft.Server) []Peer {
	peers := make([]Peer, len(servers))
	for i, server := range servers {
		peers[i] = PeerOf(server)
	}
	return peers
}

// Voter returns the Raft configuration entry for a voting member.
func Voter(id string, address raft.ServerAddress) raft.Server {
	return raft.Server{Suffrage: raft.Voter, ID: raft.ServerID(id), Address: address}
}

// Split returns a member's entry in a configuration, and all other entries. The entry is
// zero if the configuration lacks the id.
func Split(members []raft.Server, id string) (entry raft.Server, others []raft.Server) {
	for _, m := range members {
		if string(m.ID) == id {
			entry = m
		} else {
			others = append(others, m)
		}
	}
	return entry, others
}

// IsVoter reports whether an entry returned by Split is a voter. It also checks the id, because
// raft.Voter is the zero value of Suffrage.
func IsVoter(entry raft.Server) bool {
	return entry.ID != "" && entry.Suffrage == raft.Voter
}

// QuorumSize returns the quorum size for the given number of voters.
func QuorumSize(voters int) int { return voters/2 + 1 }
