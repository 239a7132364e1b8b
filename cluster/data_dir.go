package cluster

import (
	"bytes"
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
	"github.com/consentd/consentd/cluster/internal/codec"
	"github.com/consentd/consentd/cluster/internal/nodeerr"
	"github.com/consentd/consentd/cluster/internal/peernet"
	"github.com/consentd/consentd/internal/durable"
	"github.com/consentd/consentd/store"
)

// Files and directories in a data directory.
const (
	formatFile   = "FORMAT"
	lockFile     = "LOCK"
	ballastFile  = "ballast"
	keyFile      = "pseudonym.key"
	logDir       = "log"
	ledgerDir    = "ledger"
	snapshotsDir = "snapshots"
	startsFile   = "starts"
)

const (
	startBytes = 16      // the size of the random number that identifies a start
	maxStarts  = 1 << 12 // how many starts a data directory remembers
)

// checksumName begins the last line of FORMAT and of memberNotesFile.
const checksumName = "checksum: "

// formatTitle is the beginning of FORMAT. The number of the format follows.
const (
	formatTitle = "consentd data directory, format "
	format      = "2"
)

// dataDir is an open data directory. Its lock keeps other processes out.
type dataDir struct {
	fs     vfs.FS
	path   string
	lock   io.Closer
	nodeID string

	// starts holds the random numbers of the first start and of the newest starts, in that order.
	// startsMu is needed because a stop notice may read them while addStart runs.
	starts   []byte
	startsMu sync.Mutex

	// exchanging is true while the databases are being replaced by their copies in offlineDir.
	exchanging bool

	// Writes of small files share this lock, and Close holds it alone to set closed.
	writes sync.RWMutex
	closed bool

	mu      sync.Mutex // held while the binding is written
	bound   binding
	saveErr error // error of the first failed write of a binding
}

// openDataDir opens or creates a data directory. An empty nodeID stands for the recorded one, or
// for a random one in a new directory.
func openDataDir(fs vfs.FS, path, nodeID string) (*dataDir, error) {
	fs = durable.KeepOwner(fs, path)
	if err := durable.MakeDir(fs, path, 0o750); err != nil {
		return nil, fmt.Errorf("%w: creating it: %w", ErrDataDir, err)
	}

	lock, err := fs.Lock(fs.PathJoin(path, lockFile))
	if err != nil {
		return nil, dataDirLockError(path, err)
	}

	d := &dataDir{fs: fs, path: path, lock: lock, bound: binding{state: stateNew}}
	if err := d.load(nodeID); err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	return d, nil
}

// dataDirLockError explains why a data directory can't be locked.
func dataDirLockError(path string, err error) error {
	_, failedToOpen := errors.AsType[*os.PathError](err)
	switch {
	case failedToOpen:
		// The lock wasn't even tried, so this is a fault of the disk or of permissions.
		return dataDirError(err)
	case nodeerr.IsAny(err, syscall.ENOLCK, errors.ErrUnsupported):
		return fmt.Errorf("%w: the file system of %s can't lock files (%w), so a second "+
			"process could damage the data: use a local disk, or mount it with locks (for NFS, "+
			"without nolock and with rpc.statd running)", ErrDataDir, path, err)
	default:
		return fmt.Errorf("%w: %s is in use (%w): stop the other consentd process, or "+
			"choose another directory", ErrDataDir, path, err)
	}
}

// Close unlocks the directory. Calls of other replicas may outlive it, and then write nothing.
func (d *dataDir) Close() error {
	d.writes.Lock()
	defer d.writes.Unlock()
	d.closed = true
	return d.lock.Close()
}

func (d *dataDir) join(name string) string { return d.fs.PathJoin(d.path, name) }

// read returns the content of a small file. A missing file is empty.
func (d *dataDir) read(name string) (string, error) {
	text, err := durable.ReadFile(d.fs, d.join(name))
	if errors.Is(err, os.ErrNotExist) {
		return "", nil
	}
	return string(text), err
}

// write replaces a small file atomically and durably.
func (d *dataDir) write(name, text string) error {
	d.writes.RLock()
	defer d.writes.RUnlock()
	if d.closed {
		return fmt.Errorf("writing %s: %w", d.join(name), os.ErrClosed)
	}
	return durable.WriteFile(d.fs, d.path, name, []byte(text))
}

// load reads FORMAT, or creates it in an empty directory. It also cleans up after an offline
// operation that was interrupted.
func (d *dataDir) load(nodeID string) error {
	text, err := durable.ReadFile(d.fs, d.join(formatFile))
	if errors.Is(err, os.ErrNotExist) {
		return d.create(nodeID)
	}
	if err != nil {
		return dataDirError(err)
	}

	if err := d.parseFormatFile(string(text)); err != nil {
		return err
	}
	if nodeID != "" && nodeID != d.nodeID {
		return fmt.Errorf("%w: %s belongs to node %q, not to %q: omit --node-id, or choose "+
			"another directory", ErrDataDir, d.path, d.nodeID, nodeID)
	}

	if d.exchanging {
		return dataDirError(d.finishExchange())
	}
	return dataDirError(d.removeOffline())
}

// parseFormatFile sets nodeID, bound and exchanging from the text that save has written.
func (d *dataDir) parseFormatFile(text string) error {
	// The format's number is checked first, because the other lines may differ in another format.
	title, _, _ := strings.Cut(text, "\n")
	number, hasTitle := strings.CutPrefix(title, formatTitle)
	_, numberErr := strconv.ParseUint(number, 10, 16)
	isSupported := number == format || number == exchangeFormat
	// A title without a number is damage, and is reported below.
	if hasTitle && numberErr == nil && !isSupported {
		return fmt.Errorf("%w: %s has format %s, but this version supports format %s: run the "+
			"version that wrote it", ErrDataDir, d.join(formatFile), number, format)
	}

	lines, isIntact := cutChecksum(text)
	nodeLine, bindingLines, _ := strings.Cut(strings.TrimPrefix(lines, title+"\n"), "\n")
	nodeID, hasNode := strings.CutPrefix(nodeLine, "node: ")
	bound, hasBinding := parseBinding(bindingLines)
	isComplete := hasNode && peernet.ValidNodeID(nodeID) && hasBinding
	if !isSupported || !isIntact || !isComplete {
		return dataDirError(fmt.Errorf("%s is damaged", d.join(formatFile)))
	}

	d.nodeID = nodeID
	d.bound = bound
	d.exchanging = number == exchangeFormat
	return nil
}

// create writes FORMAT, unless the directory has files that don't exist before the first start.
func (d *dataDir) create(nodeID string) error {
	names, err := d.fs.List(d.path)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrDataDir, err)
	}

	// Databases are looked for first, because their error is more exact than the next one.
	for _, name := range names {
		if slices.Contains(databases, name) {
			return dataDirError(fmt.Errorf("%s is missing, but %s exists: if you moved it, move "+
				"it back. If it is lost, this data directory can't be used any more",
				d.join(formatFile), d.join(name)))
		}
	}

	// openDataDir has just created the lock, and a crash may have left the temporary FORMAT. An
	// operator may bring the key, and the root of a file system has lost+found.
	expected := []string{lockFile, formatFile + durable.TemporarySuffix, keyFile, "lost+found"}
	for _, name := range names {
		if !slices.Contains(expected, name) {
			return fmt.Errorf("%w: %s has a file %q but no %s, so it isn't consentd's data "+
				"directory: choose an empty directory", ErrDataDir, d.path, name, formatFile)
		}
	}

	var random [6]byte
	rand.Read(random[:])
	d.nodeID = cmp.Or(nodeID, "node-"+hex.EncodeToString(random[:]))
	return d.save(format, d.bound)
}

// loadStarts reads the numbers of the earlier starts.
func (d *dataDir) loadStarts() error {
	text, err := d.read(startsFile)

	d.startsMu.Lock()
	defer d.startsMu.Unlock()

	// A damaged file may end within a number. That rest would shift each number that addStart adds.
	incomplete := len(text) % startBytes
	d.starts = []byte(text[:len(text)-incomplete])
	return dataDirError(err)
}

// addStart records the number of a start durably, after loadStarts.
func (d *dataDir) addStart(number []byte) error {
	d.startsMu.Lock()
	d.starts = append(d.starts, number...)
	if len(d.starts) > maxStarts*startBytes {
		// The second start goes, because the first identifies the directory.
		d.starts = slices.Delete(d.starts, startBytes, 2*startBytes)
	}
	d.startsMu.Unlock()

	return dataDirError(d.write(startsFile, string(d.starts)))
}

// firstStart returns the number of the first start, which identifies the directory.
func (d *dataDir) firstStart() []byte { return d.starts[:startBytes] }

// start returns the numbers of the first and of the newest start, or nil before the first.
func (d *dataDir) start() []byte {
	d.startsMu.Lock()
	defer d.startsMu.Unlock()
	if len(d.starts) == 0 {
		return nil
	}
	return slices.Concat(d.firstStart(), d.starts[len(d.starts)-startBytes:])
}

// lacks reports whether another replica remembers a start of this directory that it doesn't have.
// The remembered value is a result of the method start.
func (d *dataDir) lacks(remembered []byte) bool {
	// A start of a former directory with the same node id says nothing about this directory.
	newest, isOfThisDir := bytes.CutPrefix(remembered, d.firstStart())
	return isOfThisDir && !bytes.Contains(d.starts, newest)
}

func (d *dataDir) binding() binding {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.bound
}

// bind binds a new replica to a cluster, and returns once that is durable. The founder is set while
// the cluster isn't bootstrapped yet. It does nothing if the replica has the same binding already,
// and returns consent.ErrMembership if it has another.
func (d *dataDir) bind(clusterID, founder string) error {
	d.mu.Lock()
	defer d.mu.Unlock()

	wanted := binding{state: stateJoining, clusterID: clusterID, founder: founder}
	switch {
	case d.bound.state == stateNew:
		return d.setBinding(wanted)
	case d.bound == wanted:
		// A founder repeats its request until all replicas have promised.
		return nil
	default:
		return d.bound.refuseOther(d.nodeID)
	}
}

// becomeMember records durably that this replica is about to acknowledge something.
func (d *dataDir) becomeMember() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.bound.state == stateMember {
		return nil
	}
	return d.setBinding(binding{state: stateMember, clusterID: d.bound.clusterID})
}

// setBinding writes a binding durably before it takes effect. After a failure it returns the same
// error for ever: the state on disk is unknown, and a later successful sync would prove nothing.
// The caller holds d.mu.
func (d *dataDir) setBinding(to binding) error {
	if d.saveErr != nil {
		return d.saveErr
	}
	if err := d.save(format, to); err != nil {
		d.saveErr = err
		return err
	}

	d.bound = to
	return nil
}

// save writes FORMAT, with the number of a format and a binding.
func (d *dataDir) save(format string, b binding) error {
	lines := fmt.Sprintf("%s%s\nnode: %s\n%s", formatTitle, format, d.nodeID, b.encode())
	if err := d.write(formatFile, lines+checksumLine(lines)); err != nil {
		return fmt.Errorf("%w: %w", ErrDataDir, err)
	}
	return nil
}

// checksumLine returns the line that follows the other lines of a file. Without it, a flipped bit
// in an id of FORMAT would bind the replica to another cluster, for which it would wait for ever.
func checksumLine(lines string) string {
	return fmt.Sprintf("%s%08x\n", checksumName, crc32.Checksum([]byte(lines), codec.Castagnoli))
}

// cutChecksum returns a text without its last line, and whether that is its checksumLine.
func cutChecksum(text string) (lines string, isIntact bool) {
	end := max(strings.LastIndex(text, checksumName), 0)
	return text[:end], text[end:] == checksumLine(text[:end])
}

// nodeState is the progress of a replica towards membership. It only moves forward.
type nodeState string

const (
	stateNew nodeState = "new" // not bound to a cluster
	// stateJoining is the state of a replica that is bound to a cluster and has acknowledged
	// nothing in it. It may run Raft, and its log may be empty.
	stateJoining nodeState = "joining"
	// stateMember is the state of a replica that has acknowledged something, if only a vote. If it
	// loses its log, its node id can't be used again.
	stateMember nodeState = "member"
)

// binding records the cluster that a replica is bound to. It is stored in the file FORMAT.
type binding struct {
	state     nodeState
	clusterID string // empty in stateNew
	founder   string // in stateJoining, the replica that is still founding the cluster
}

// refuseOther returns consent.ErrMembership for a replica that should be bound to another cluster.
func (b binding) refuseOther(id string) error {
	if b.founder != "" {
		return nodeerr.Refuse("%s is bound to cluster %s, which %s founds: if that one is lost, start %s "+
			"with an empty data directory", id, b.clusterID, b.founder, id)
	}
	return nodeerr.Refuse("%s belongs to cluster %s: to have it in another one, remove it there, and "+
		"start it with an empty data directory", id, b.clusterID)
}

// encode returns the lines of FORMAT that hold the binding.
func (b binding) encode() string {
	text := fmt.Sprintf("state: %s\n", b.state)
	if b.clusterID != "" {
		text += fmt.Sprintf("cluster: %s\n", b.clusterID)
	}
	if b.founder != "" {
		text += fmt.Sprintf("founder: %s\n", b.founder)
	}
	return text
}

// parseBinding is the inverse of encode. ok is false unless encode can have written the lines.
func parseBinding(lines string) (b binding, ok bool) {
	values := map[string]string{}
	for line := range strings.Lines(lines) {
		name, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), ": ")
		values[name] = value
	}
	b = binding{
		state: nodeState(values["state"]), clusterID: values["cluster"], founder: values["founder"],
	}
	if b.encode() != lines {
		return b, false
	}

	// bind records the cluster together with the first state after "new".
	switch b.state {
	case stateNew:
		return b, b.clusterID == ""
	case stateJoining, stateMember:
		return b, b.clusterID != ""
	default:
		return b, false
	}
}

// repairAdvice is the advice for a damaged data directory.
const repairAdvice = "move the data directory away, and keep its pseudonym.key. A replica of " +
	"several is removed by 'consentd cluster remove' and starts again with an empty one, and the " +
	"others fill it; one that is alone starts with an empty one that has that key, and " +
	"'consentd cluster restore' brings the newest backup back"

// errDamaged marks the errors of a damaged data directory. Its text is the advice.
var errDamaged = errors.New(repairAdvice)

// repairHint returns the kind of a file system error, and the advice for the operator.
func repairHint(err error) (fault, advice string) {
	switch {
	case nodeerr.IsAny(err, syscall.ENOSPC, syscall.EDQUOT):
		return "the disk is full",
			"make space and start this replica again: nothing acknowledged is lost, and a " +
				"replica of a cluster catches up"
	case nodeerr.IsAny(err, syscall.EMFILE, syscall.ENFILE):
		return "there are too many open files",
			"raise the limit (ulimit -n, or LimitNOFILE of the unit) and start this replica " +
				"again: nothing acknowledged is lost"
	case nodeerr.IsAny(err, syscall.EACCES, syscall.EPERM):
		return "the data directory can't be used", "let the user that consentd runs as read and " +
			"write all that is in it"
	case nodeerr.IsAny(err, syscall.EROFS):
		return "the disk is read-only",
			"it may be failing, so first back up its data with 'consentd cluster backup FILE " +
				"--data-dir DIR --pseudonym-key-file KEY', which needs no writable disk. Then " +
				"repair or replace it"
	case nodeerr.IsAny(err, syscall.ENOENT, syscall.EISDIR, syscall.ENOTDIR):
		return "the data directory is damaged", repairAdvice
	default:
		return "the disk fails",
			"look at the disk and how it is mounted, and start this replica again: nothing " +
				"acknowledged is lost. If the disk is, replace it"
	}
}

// dataDirError wraps an error in the data directory as ErrDataDir and adds advice. An error that
// doesn't come from the file system is treated as damage.
func dataDirError(err error) error {
	_, isFromSystem := errors.AsType[syscall.Errno](err)
	switch {
	case err == nil, errors.Is(err, ErrDataDir), errors.Is(err, ErrPseudonymKey):
		// These errors have their advice already, and nil needs none.
		return err
	case errors.Is(err, store.ErrFormat):
		// The data is intact, and another version can read it.
		return fmt.Errorf("%w: %w", ErrDataDir, err)
	case isFromSystem:
		_, advice := repairHint(err)
		return fmt.Errorf("%w: %w: %s", ErrDataDir, err, advice)
	default:
		return fmt.Errorf("%w: %w: %w", ErrDataDir, err, errDamaged)
	}
}
