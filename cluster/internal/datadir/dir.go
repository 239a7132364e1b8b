// Package datadir manages a replica's data directory: its lock, its layout, its metadata files and
// the pseudonym key.
//
// The FORMAT file stores the node id and the replica's cluster [Binding]. Binding changes are
// persisted before they take effect, so a replica belongs to one cluster forever. The "starts" file
// stores a random id for each process start, which lets other members detect a copied directory.
//
// Offline operations work on a copy of the databases ([Dir.OfflineCopy]), which can replace the
// originals atomically ([Dir.Exchange]).
package datadir

import (
	"cmp"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/cluster/internal/nodeerr"
	"github.com/consentd/consentd/cluster/internal/peernet"
	"github.com/consentd/consentd/internal/lib/codec"
	"github.com/consentd/consentd/internal/lib/durable"
)

// Names in a data directory that other components use.
const (
	LogDir       = "log"           // Raft's log, term and vote
	LedgerDir    = "ledger"        // the state machine's database
	SnapshotsDir = "snapshots"     // snapshot metadata and data, and uploaded backups
	KeyFile      = "pseudonym.key" // the default location of the pseudonym key

	// NotesFile and LastCopyFile are specific to a cluster, so Exchange discards their contents
	// when it replaces the databases.
	NotesFile    = "members.rules"
	LastCopyFile = "DIFFERS"
)

const (
	formatFile = "FORMAT"
	lockFile   = "LOCK"
	startsFile = "starts"
)

const (
	startBytes = 16      // the size of a random start id
	maxStarts  = 1 << 12 // the maximum number of stored start ids
)

// checksumName is the prefix of the checksum line that WriteChecked appends to a file.
const checksumName = "checksum: "

// formatTitle is the prefix of the FORMAT file. It is followed by the format version.
const (
	formatTitle = "consentd data directory, format "
	format      = "2"
)

// Dir is an open data directory. Its lock keeps other processes out. It is safe for concurrent use.
type Dir struct {
	fs     vfs.FS
	path   string
	lock   io.Closer
	nodeID string

	// starts is the start history. Each process start is assigned a random id, and the history
	// holds the first id followed by the most recent ids. startsMu allows Start to be called
	// concurrently with AddStart.
	starts   []byte
	startsMu sync.Mutex

	// exchanging is true while the databases are being replaced by their copies in OfflineDir.
	exchanging bool

	// The writes lock is held shared while writing a small file, and exclusively to set d.closed.
	writes sync.RWMutex
	closed bool

	mu      sync.Mutex // held while the binding is written
	bound   Binding
	saveErr error // the first error from writing a Binding to the FORMAT file
}

// Open opens or creates a data directory. If nodeID is empty, Open uses the stored node id, or
// generates one for a new directory.
func Open(fs vfs.FS, path, nodeID string) (*Dir, error) {
	fs = durable.KeepOwner(fs, path)
	if err := durable.MakeDir(fs, path, 0o750); err != nil {
		return nil, fmt.Errorf("%w: creating the directory: %w", ErrUnusable, err)
	}

	lock, err := fs.Lock(fs.PathJoin(path, lockFile))
	if err != nil {
		return nil, lockError(path, err)
	}

	d := &Dir{fs: privateFS{fs}, path: path, lock: lock, bound: Binding{State: StateNew}}
	if err := d.load(nodeID); err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	return d, nil
}

// lockError explains why a data directory can't be locked.
func lockError(path string, err error) error {
	_, failedToOpen := errors.AsType[*os.PathError](err)
	switch {
	case failedToOpen:
		// The lock file couldn't be opened, which indicates a disk or permission problem.
		return Explain(err)
	case nodeerr.IsAny(err, syscall.ENOLCK, errors.ErrUnsupported):
		return fmt.Errorf("%w: the file system of %s can't lock files (%w), so a second "+
			"process could damage the data: use a local disk, or mount it with locks (for NFS, "+
			"without nolock and with rpc.statd running)", ErrUnusable, path, err)
	default:
		return fmt.Errorf("%w: %s is in use (%w): stop the other consentd process, or "+
			"choose another directory", ErrUnusable, path, err)
	}
}

// Close unlocks the directory. Peer RPCs may still be running, and their writes then fail.
func (d *Dir) Close() error {
	d.writes.Lock()
	defer d.writes.Unlock()
	d.closed = true
	return d.lock.Close()
}

// NodeID returns the id of the replica that the directory belongs to.
func (d *Dir) NodeID() string { return d.nodeID }

// FS returns the directory's file system. New files inherit the directory's owner, and new
// directories are private.
func (d *Dir) FS() vfs.FS { return d.fs }

// Path returns the path of the directory.
func (d *Dir) Path() string { return d.path }

// Join returns the path of a file or directory in the data directory.
func (d *Dir) Join(name string) string { return d.fs.PathJoin(d.path, name) }

// Read returns the contents of a small file, or "" if it doesn't exist.
func (d *Dir) Read(name string) (string, error) {
	text, err := durable.ReadFile(d.fs, d.Join(name))
	if errors.Is(err, os.ErrNotExist) {
		return "", nil
	}
	return string(text), err
}

// Write replaces a small file atomically and durably.
func (d *Dir) Write(name, text string) error {
	d.writes.RLock()
	defer d.writes.RUnlock()
	if d.closed {
		return fmt.Errorf("writing %s: %w", d.Join(name), os.ErrClosed)
	}
	return durable.WriteFile(d.fs, d.path, name, []byte(text))
}

// Remove removes a small file. The removal isn't synced.
func (d *Dir) Remove(name string) error { return d.fs.Remove(d.Join(name)) }

// WriteChecked is like Write, and adds a line with a checksum.
func (d *Dir) WriteChecked(name, lines string) error {
	return d.Write(name, lines+checksumLine(lines))
}

// ReadChecked returns the lines that WriteChecked has written. ok is false if the file is missing,
// unreadable or damaged.
func (d *Dir) ReadChecked(name string) (lines string, ok bool) {
	text, err := d.Read(name)
	lines, isIntact := cutChecksum(text)
	if err != nil || !isIntact {
		return "", false
	}
	return lines, true
}

// load reads FORMAT, or creates it in an empty directory. It also cleans up after an offline
// operation that was interrupted.
func (d *Dir) load(nodeID string) error {
	text, err := durable.ReadFile(d.fs, d.Join(formatFile))
	if errors.Is(err, os.ErrNotExist) {
		return d.create(nodeID)
	}
	if err != nil {
		return Explain(err)
	}

	if err := d.parseFormatFile(string(text)); err != nil {
		return err
	}
	if nodeID != "" && nodeID != d.nodeID {
		return fmt.Errorf("%w: %s belongs to node %q, not to %q: omit --node-id, or choose "+
			"another directory", ErrUnusable, d.path, d.nodeID, nodeID)
	}

	if d.exchanging {
		return Explain(d.finishExchange())
	}
	return Explain(d.RemoveOffline())
}

// parseFormatFile loads the node id, the binding and the exchange state from the contents of
// FORMAT.
func (d *Dir) parseFormatFile(text string) error {
	// Check the format version first, because the remaining lines depend on it.
	title, _, _ := strings.Cut(text, "\n")
	number, hasTitle := strings.CutPrefix(title, formatTitle)
	_, numberErr := strconv.ParseUint(number, 10, 16)
	isSupported := number == format || number == exchangeFormat
	// An unparsable version number is reported below as corruption, not as an unsupported format.
	if hasTitle && numberErr == nil && !isSupported {
		return fmt.Errorf("%w: %s has format %s, but this version supports format %s: run the "+
			"version that wrote it", ErrUnusable, d.Join(formatFile), number, format)
	}

	lines, isIntact := cutChecksum(text)
	nodeLine, bindingLines, _ := strings.Cut(strings.TrimPrefix(lines, title+"\n"), "\n")
	nodeID, hasNode := strings.CutPrefix(nodeLine, "node: ")
	bound, hasBinding := parseBinding(bindingLines)
	isComplete := hasNode && peernet.ValidNodeID(nodeID) && hasBinding
	if !isSupported || !isIntact || !isComplete {
		return Explain(fmt.Errorf("%s is damaged", d.Join(formatFile)))
	}

	d.nodeID = nodeID
	d.bound = bound
	d.exchanging = number == exchangeFormat
	return nil
}

// create writes FORMAT. It fails if the directory contains unexpected files.
func (d *Dir) create(nodeID string) error {
	names, err := d.fs.List(d.path)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrUnusable, err)
	}

	// Check for databases first, because that error is more specific.
	for _, name := range names {
		if slices.Contains(databases, name) {
			return Explain(fmt.Errorf("%s is missing, but %s exists: if you moved it, move "+
				"it back. If it is lost, this data directory can't be used any more",
				d.Join(formatFile), d.Join(name)))
		}
	}

	// A new directory may contain the lock file, a temporary FORMAT file left by a crash, a key
	// provided by the operator, and lost+found if it is a mount point. Hidden files come from
	// storage systems and tools, such as .snapshot and .gitkeep.
	expected := []string{lockFile, formatFile + durable.TemporarySuffix, KeyFile, "lost+found"}
	for _, name := range names {
		if !slices.Contains(expected, name) && !strings.HasPrefix(name, ".") {
			return fmt.Errorf("%w: %s isn't consentd's data directory (it contains %q but no %s "+
				"file): choose an empty directory", ErrUnusable, d.path, name, formatFile)
		}
	}

	var random [6]byte
	rand.Read(random[:])
	d.nodeID = cmp.Or(nodeID, "node-"+hex.EncodeToString(random[:]))
	return d.save(format, d.bound)
}

// save writes the FORMAT file: the format version, the node id, and the cluster that the replica
// belongs to.
func (d *Dir) save(format string, b Binding) error {
	lines := fmt.Sprintf("%s%s\nnode: %s\n%s", formatTitle, format, d.nodeID, b.encode())
	if err := d.WriteChecked(formatFile, lines); err != nil {
		return fmt.Errorf("%w: %w", ErrUnusable, err)
	}
	return nil
}

// checksumLine returns the final line of a checksummed file. Without it, a flipped bit in FORMAT
// could make the replica wait forever for a cluster that doesn't exist.
func checksumLine(lines string) string {
	return fmt.Sprintf("%s%08x\n", checksumName, crc32.Checksum([]byte(lines), codec.Castagnoli))
}

// cutChecksum removes the checksum line from text, and reports whether it is valid.
func cutChecksum(text string) (lines string, isIntact bool) {
	end := max(strings.LastIndex(text, checksumName), 0)
	return text[:end], text[end:] == checksumLine(text[:end])
}
