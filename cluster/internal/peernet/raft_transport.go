package peernet

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"syscall"
	"time"

	"github.com/consentd/consentd/cluster/internal/raftfix"
	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

const (
	// rpcTimeout limits each Raft RPC other than a snapshot, including the peer's disk write. It is
	// longer than the election timeout, because a timeout only makes Raft resend the same entries
	// to the slow disk. It doesn't delay elections: heartbeats have a dedicated connection, and
	// Raft calls each replica from a separate goroutine.
	rpcTimeout = 2 * time.Second
	// pooledConns is the pool size per peer: one connection each for heartbeats, entries and votes.
	pooledConns = 3
)

// RaftTransport is Raft's network transport on a Mux. Raft identifies a replica by id and address,
// but passes only the address to the stream layer. RaftTransport dials "id@address" instead, so
// that the mux can verify the peer's id. A raft.ServerAddressProvider can't add the id, because it
// would also change the address that a leader advertises for itself.
type RaftTransport struct{ *raft.NetworkTransport }

// RaftTransport returns the transport for Raft. Call it only once per mux. Closing the transport
// closes Raft's connections.
func (m *Mux) RaftTransport(log hclog.Logger) *RaftTransport {
	return &RaftTransport{raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Logger:                  log,
		Stream:                  streamLayer{m.raft},
		MaxPool:                 pooledConns,
		Timeout:                 rpcTimeout,
		MsgpackUseNewTimeFormat: true,
	})}
}

// AppendEntries implements raft.Transport.
func (t *RaftTransport) AppendEntries(
	id raft.ServerID, address raft.ServerAddress,
	request *raft.AppendEntriesRequest, response *raft.AppendEntriesResponse,
) error {
	return t.NetworkTransport.AppendEntries(id, target(id, address), request, response)
}

// AppendEntriesPipeline implements raft.Transport.
func (t *RaftTransport) AppendEntriesPipeline(
	id raft.ServerID, address raft.ServerAddress,
) (raft.AppendPipeline, error) {
	return t.NetworkTransport.AppendEntriesPipeline(id, target(id, address))
}

// RequestVote implements raft.Transport.
func (t *RaftTransport) RequestVote(
	id raft.ServerID, address raft.ServerAddress,
	request *raft.RequestVoteRequest, response *raft.RequestVoteResponse,
) error {
	return retryStaleConns(func() error {
		return t.NetworkTransport.RequestVote(id, target(id, address), request, response)
	})
}

// RequestPreVote implements raft.WithPreVote.
func (t *RaftTransport) RequestPreVote(
	id raft.ServerID, address raft.ServerAddress,
	request *raft.RequestPreVoteRequest, response *raft.RequestPreVoteResponse,
) error {
	return retryStaleConns(func() error {
		return t.NetworkTransport.RequestPreVote(id, target(id, address), request, response)
	})
}

// TimeoutNow implements raft.Transport.
func (t *RaftTransport) TimeoutNow(
	id raft.ServerID, address raft.ServerAddress,
	request *raft.TimeoutNowRequest, response *raft.TimeoutNowResponse,
) error {
	return retryStaleConns(func() error {
		return t.NetworkTransport.TimeoutNow(id, target(id, address), request, response)
	})
}

// InstallSnapshot implements raft.Transport.
func (t *RaftTransport) InstallSnapshot(
	id raft.ServerID, address raft.ServerAddress,
	request *raft.InstallSnapshotRequest, response *raft.InstallSnapshotResponse,
	data io.Reader,
) error {
	return t.NetworkTransport.InstallSnapshot(id, snapshotPrefix+target(id, address), request,
		response, data)
}

// retryStaleConns retries a request that failed on a pooled connection which the remote side has
// closed, as after a restart. Without the retries, a candidate loses an election for each stale
// connection. Retrying a vote request is safe, because the response is the same vote.
func retryStaleConns(request func() error) (err error) {
	// In the worst case all pooled connections are stale, and the last attempt dials anew.
	for range pooledConns + 1 {
		if err = request(); !isStaleConn(err) {
			break
		}
	}
	return err
}

// isStaleConn reports whether err indicates a closed connection.
func isStaleConn(err error) bool {
	for _, closed := range []error{
		io.EOF, io.ErrUnexpectedEOF, net.ErrClosed, syscall.ECONNRESET, syscall.EPIPE,
	} {
		if errors.Is(err, closed) {
			return true
		}
	}
	return false
}

// snapshotPrefix marks a dial target as a snapshot connection. It is unambiguous, because node ids
// can't contain a colon.
const snapshotPrefix = "snapshot:"

// target returns the "id@address" dial target for streamLayer.
func target(id raft.ServerID, address raft.ServerAddress) raft.ServerAddress {
	return raft.ServerAddress(id) + "@" + address
}

// streamLayer implements raft.StreamLayer on a Mux.
type streamLayer struct{ *muxListener }

// Dial connects to a target of the form id@address, optionally prefixed with snapshotPrefix.
func (s streamLayer) Dial(target raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	name, isSnapshot := strings.CutPrefix(string(target), snapshotPrefix)
	id, address, found := strings.Cut(name, "@")
	if !found {
		return nil, fmt.Errorf("invalid target %q: expected id@address", target)
	}

	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	conn, err := s.mux.dial(ctx, kindRaft, id, address)
	if err != nil || !isSnapshot {
		return conn, err
	}
	return &snapshotConn{Conn: conn}, nil
}

// Close closes Raft's connections. Raft's own transport closes neither pooled nor accepted
// connections.
func (s streamLayer) Close() error {
	err := s.muxListener.Close()
	s.mux.closeAll(func(info *connInfo) bool { return info.kind == kindRaft })
	return err
}

// snapshotConn is a connection for sending a snapshot. Raft sets a single deadline, 8 s per MiB,
// for both transfer and installation. snapshotConn instead uses an idle timeout for the transfer,
// so that slow links work, and applies Raft's full timeout to the installation.
type snapshotConn struct {
	net.Conn
	installTimeout time.Duration
}

// SetDeadline converts Raft's deadline into a timeout for Read. It adds a fixed margin, so that the
// remote disk has enough time even for a small snapshot.
func (c *snapshotConn) SetDeadline(t time.Time) error {
	c.installTimeout = time.Until(t) + raftfix.SnapshotStall
	return nil
}

// Read reads the follower's response to a snapshot, allowing installTimeout for the installation.
func (c *snapshotConn) Read(b []byte) (int, error) {
	if err := c.SetReadDeadline(time.Now().Add(c.installTimeout)); err != nil {
		return 0, err
	}
	return c.Conn.Read(b)
}

// Write renews the deadline for each part of the snapshot.
func (c *snapshotConn) Write(b []byte) (int, error) {
	if err := c.SetWriteDeadline(time.Now().Add(raftfix.SnapshotStall)); err != nil {
		return 0, err
	}
	return c.Conn.Write(b)
}
