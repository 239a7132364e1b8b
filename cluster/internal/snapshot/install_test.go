package snapshot

import (
	"bytes"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/cluster/internal/raftfix"
	"github.com/consentd/consentd/cluster/internal/raftlog"
	"github.com/consentd/consentd/internal/store"
	"github.com/consentd/consentd/internal/test/raftnet"
	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// streamHookFS calls a hook after a received snapshot stream is renamed to its final name.
type streamHookFS struct {
	vfs.FS
	afterRename func()
}

func (f *streamHookFS) Rename(from, to string) error {
	err := f.FS.Rename(from, to)
	if strings.HasSuffix(to, StreamSuffix) {
		f.afterRename()
	}
	return err
}

// statelessFSM accepts any snapshot without reading it.
type statelessFSM struct{ raftnet.BatchingFSM }

func (statelessFSM) Restore(io.ReadCloser) error { return nil }

// A follower completes a local snapshot while it is storing one from the leader. If that deleted
// the received stream, the restore would fail, later entries would leave a gap, and Raft would
// panic with "log not found".
func TestOwnSnapshotWhileOneIsInstalled(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	source, err := store.Open(store.Options{})
	must(err)
	defer source.Close()
	var stream bytes.Buffer
	_, err = WriteStream(source, &stream)
	must(err)

	log, err := raftlog.Open(raftlog.Options{FS: vfs.NewMem(), Dir: "log", OnDamage: func(error) {}})
	must(err)
	defer log.Close()
	disk := &streamHookFS{FS: vfs.NewMem()}
	snapshots, err := OpenStore(Options{FS: disk, Dir: "snapshots"})
	must(err)

	// Publish the local snapshot immediately if the lock is free, or else as soon as the lock is
	// released.
	var own sync.WaitGroup
	defer own.Wait()
	publishOwn := func() { _ = snapshots.Publish(&Info{Meta: raft.SnapshotMeta{Index: 1, Term: 1}}) }
	disk.afterRename = func() {
		if !snapshots.publishMu.TryLock() {
			own.Go(publishOwn)
			return
		}
		snapshots.publishMu.Unlock()
		publishOwn()
	}

	config, network := raft.DefaultConfig(), raftnet.New().Transport("a")
	config.LocalID, config.Logger = "a", hclog.NewNullLogger()
	config.HeartbeatTimeout, config.ElectionTimeout = time.Hour, time.Hour
	members := raft.Configuration{Servers: []raft.Server{
		{ID: "a", Address: "a"}, {ID: "b", Address: "b"},
	}}
	transport := raftfix.New(network, log, snapshots, raftfix.Ledger{
		Applied: func() uint64 { return 0 }, Failed: func(err error) { t.Error(err) },
	})
	must(raft.BootstrapCluster(config, log, log, snapshots, transport, members))
	r, err := transport.NewRaft(config, statelessFSM{raftnet.BatchingFSM{MockFSM: &raft.MockFSM{}}})
	must(err)
	defer func() { must(r.Shutdown().Error()) }()

	b := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("b"), Addr: []byte("b")}
	_, err = network.Handle(&raft.InstallSnapshotRequest{
		RPCHeader: b, SnapshotVersion: raft.SnapshotVersionMax, Term: 2,
		LastLogIndex: 9, LastLogTerm: 2, Size: int64(stream.Len()),
		ConfigurationIndex: 1, Configuration: raft.EncodeConfiguration(members),
	}, &stream, time.Minute)
	must(err)
	_, err = network.Handle(&raft.AppendEntriesRequest{
		RPCHeader: b, Term: 2, PrevLogEntry: 9, PrevLogTerm: 2, LeaderCommitIndex: 10,
		Entries: []*raft.Log{{Index: 10, Term: 2}},
	}, nil, time.Minute)
	must(err)

	if r.AppliedIndex() != 10 {
		t.Errorf("AppliedIndex() = %d, want 10", r.AppliedIndex())
	}
}
