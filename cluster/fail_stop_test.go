package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
	"uuid"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/consentd/consentd/cluster/internal/datadir"
	"github.com/consentd/consentd/cluster/internal/failstop"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testcrash"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/hashicorp/raft"
)

func newTestFailStop() *failstop.Guard {
	return failstop.New(slog.New(slog.DiscardHandler), func(error) {})
}

// unfailing returns a failstop.Guard for a test that expects no fatal error.
func unfailing(tb testing.TB) *failstop.Guard {
	tb.Helper()
	f := newTestFailStop()
	tb.Cleanup(func() {
		if err := f.Err(); err != nil {
			tb.Error(err)
		}
	})
	return f
}

// diskFaultsEnv is set in the subprocess of TestDiskFaults. It holds the key directory.
const diskFaultsEnv = "CONSENTD_TEST_DISK_FAULTS"

// TestDiskFaults injects a transient or permanent error into each log and ledger file operation, in
// each lifecycle phase that uses the operation. The node must stop with an error, and must recover
// all acknowledged writes when restarted on a healthy disk. The test runs in a subprocess, because
// a failed node leaks goroutines that are blocked on disk I/O.
func TestDiskFaults(t *testing.T) {
	testlong.SkipUnlessFull(t)
	t.Parallel()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	process := testexec.CommandContext(ctx, self)
	process.Env = append(os.Environ(), diskFaultsEnv+"="+t.TempDir())
	output, err := process.CombinedOutput()
	if err != nil {
		t.Error(err)
	}
	t.Logf("subprocess output:\n%s", output)
}

// operationNames maps the failing operations to their names in error messages.
var operationNames = map[errorfs.OpKind]string{
	errorfs.OpCreate:        "creating",
	errorfs.OpFileWrite:     "writing",
	errorfs.OpFileSync:      "syncing",
	errorfs.OpFileSyncData:  "syncing",
	errorfs.OpFileSyncTo:    "syncing",
	errorfs.OpRename:        "renaming",
	errorfs.OpReuseForWrite: "renaming",
	errorfs.OpRemove:        "removing",
	errorfs.OpRemoveAll:     "removing",
	errorfs.OpFileRead:      "reading",
	errorfs.OpFileReadAt:    "reading",
	errorfs.OpList:          "listing",
	errorfs.OpMkdirAll:      "creating",
	errorfs.OpOpen:          "opening",
	errorfs.OpOpenDir:       "opening",
	errorfs.OpStat:          "stat",
}

// operationsOf lists the operations that a node uses in each phase.
var operationsOf = map[string][]errorfs.OpKind{
	"start": {
		errorfs.OpCreate, errorfs.OpFileWrite, errorfs.OpFileSync, errorfs.OpFileSyncData,
		errorfs.OpRename, errorfs.OpRemove, errorfs.OpFileRead, errorfs.OpFileReadAt,
		errorfs.OpList, errorfs.OpMkdirAll, errorfs.OpOpen, errorfs.OpOpenDir, errorfs.OpStat,
	},
	"load": {
		errorfs.OpCreate, errorfs.OpFileWrite, errorfs.OpFileSync, errorfs.OpFileSyncData,
		errorfs.OpReuseForWrite, errorfs.OpRemove, errorfs.OpFileReadAt, errorfs.OpOpen,
	},
	"close": {
		errorfs.OpCreate, errorfs.OpFileWrite, errorfs.OpFileSync, errorfs.OpFileSyncData,
		errorfs.OpFileReadAt,
	},
}

// minFaults is the minimum number of injected faults that must trigger.
const minFaults = 35

// runDiskFaults injects the faults and exits if diskFaultsEnv is set. The exit status is 1 if a
// node mishandled any fault.
func runDiskFaults() {
	keys := os.Getenv(diskFaultsEnv)
	if keys == "" {
		return
	}
	var workers sync.WaitGroup
	var hit, wrong atomic.Int64
	slots := make(chan struct{}, 4)
	for when, kinds := range operationsOf {
		for i, kind := range kinds {
			for j, part := range []string{datadir.LogDir, datadir.LedgerDir} {
				slots <- struct{}{}
				workers.Go(func() {
					defer func() { <-slots }()
					name := fmt.Sprintf("%s-%d-%s", when, kind, part)
					f := &fault{
						kind: kind, word: operationNames[kind], part: part, once: (i+j)%2 == 0,
						key: filepath.Join(keys, name),
					}
					if err := f.run(when); err != nil {
						wrong.Add(1)
						fmt.Printf("%s %s: %v\n", name, f.word, err)
					}
					hit.Add(min(f.hits.Load(), 1))
				})
			}
		}
	}
	workers.Wait()
	fmt.Printf("%d operations failed, %d not well\n", hit.Load(), wrong.Load())
	if wrong.Load() > 0 || hit.Load() < minFaults {
		os.Exit(1)
	}
	os.Exit(0)
}

// fault injects errors into one kind of file operation.
type fault struct {
	kind  errorfs.OpKind
	word  string
	part  string
	once  bool
	key   string
	armed atomic.Bool
	hits  atomic.Int64
	disk  *testcrash.Disk

	mu    sync.Mutex
	acked []string // subjects of acknowledged writes
}

// MaybeError implements errorfs.Injector.
func (f *fault) MaybeError(op errorfs.Op) error {
	if !f.armed.Load() || op.Kind != f.kind || !strings.HasPrefix(op.Path, "data/"+f.part) {
		return nil
	}
	if f.hits.Add(1) > 1 && f.once {
		return nil
	}
	return &os.PathError{Op: "test", Path: op.Path, Err: syscall.EIO}
}

// String implements errorfs.Injector.
func (f *fault) String() string { return f.word }

func (f *fault) options(fs vfs.FS) Options {
	return Options{
		DataDir: "data", FS: fs, PseudonymKeyFile: f.key, MaxStaleness: time.Hour,
		// The exit hook blocks forever to simulate a terminated process.
		tuning: tuning{
			electionTimeout: nodeTuning.electionTimeout, promotionInterval: time.Hour,
			trailingLogs: 1,
			exit:         func() { select {} },
		},
	}
}

// run injects the fault in the given phase and returns an error if the node mishandles it.
func (f *fault) run(when string) error {
	f.disk = testcrash.NewDisk()
	fs := errorfs.Wrap(f.disk, f)
	n, err := New(f.options(fs))
	if err == nil {
		err = n.Start(context.Background())
	}
	if err != nil {
		return fmt.Errorf("opening the node on a healthy disk: %w", err)
	}
	if err := f.write(n, 8); err != nil {
		return fmt.Errorf("writing on a healthy disk: %w", err)
	}
	var step func() error
	switch when {
	case "start":
		if err := n.Close(); err != nil {
			return err
		}
		if n, err = New(f.options(fs)); err != nil {
			return err
		}
		step = func() error { return n.Start(context.Background()) }
	case "load":
		step = func() error { return f.load(n) }
	case "close":
		step = n.Close
	}
	f.armed.Store(true)
	if err := f.waitFatal(n, step); err != nil {
		return err
	}
	f.armed.Store(false)
	return f.checkRecovery()
}

// waitFatal returns nil if the step succeeds without a fault, or the node reports a correct fatal
// error.
func (f *fault) waitFatal(n *Node, step func() error) error {
	done := make(chan error, 1)
	go func() { done <- step() }()
	var fatal error
	select {
	case fatal = <-n.Failed():
	case <-time.After(20 * time.Second):
		return fmt.Errorf("node hung after %d injected faults", f.hits.Load())
	case err := <-done:
		if f.hits.Load() == 0 {
			return err
		}
		select {
		case fatal = <-n.Failed():
		default:
			return fmt.Errorf("node kept running after %d injected faults, want a fatal error "+
				"(step returned %w)", f.hits.Load(), err)
		}
	}
	if !strings.Contains(fatal.Error(), f.word) ||
		!strings.Contains(fatal.Error(), "data/"+f.part) ||
		!errors.Is(fatal, syscall.EIO) ||
		strings.Count(fatal.Error(), "input/output error") != 1 {
		return fmt.Errorf("fatal error = %w, want a single EIO with the operation and path", fatal)
	}
	if n.Ready() == nil {
		return errors.New("it is still ready")
	}
	return nil
}

// load simulates an hour of normal use: it writes events and forces flushes, truncation and reads
// in both databases.
func (f *fault) load(n *Node) error {
	for range 3 {
		if err := f.write(n, 8); err != nil {
			return err
		}
		if err := n.logs.Flush(); err != nil {
			return err
		}
		if _, err := n.TakeSnapshot(context.Background()); err != nil {
			return err
		}
		if _, err := n.store.StateHash(); err != nil {
			return err
		}
		if err := n.logs.Verify(0, func(*raft.Log) error { return nil }); err != nil {
			return err
		}
	}
	return nil
}

func (f *fault) write(n *Node, writes int) error {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	for i := range writes {
		id := uuid.NewV7()
		subject := fmt.Sprintf("subject %d of %s", i, id)
		ev := event.Event{
			Kind: event.Withdrawn, Evidence: event.Evidence{Source: strings.Repeat("x", 200)},
		}
		if _, err := n.Write(ctx, backend.Write{
			Tenant: "shop", RequestID: backend.RequestID(id),
			Events: []event.SubjectEvent{{Subject: subject, Event: ev}},
		}); err != nil {
			return err
		}
		f.mu.Lock()
		f.acked = append(f.acked, subject)
		f.mu.Unlock()
	}
	return nil
}

// checkRecovery restarts the node on a healthy disk that has lost some unsynced data, and verifies
// that all acknowledged writes survived.
func (f *fault) checkRecovery() error {
	random := rand.New(rand.NewPCG(uint64(f.kind), 1))
	f.mu.Lock() // ignore writes that are still in flight
	defer f.mu.Unlock()
	disk := f.disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: random.IntN(101), RNG: random})
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	n, err := Open(ctx, f.options(disk))
	if err != nil {
		return fmt.Errorf("reopening the node: %w", err)
	}
	view, err := n.View(ctx, consent.Consistency{Full: true})
	if err != nil {
		return fmt.Errorf("View() after the restart: %w", err)
	}
	for _, subject := range f.acked {
		record, err := n.Record(ctx, view.Tenants["shop"], subject, new(rules.Buffer))
		if err != nil || record == nil {
			return fmt.Errorf("record of %s is missing after the restart: %w", subject, err)
		}
	}
	return n.Close()
}
