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
	startBytes = 16      // of the random number of a start
	maxStarts  = 1 << 12 // that are kept
)

const checksumName = "checksum: "

// formatTitle is the beginning of FORMAT. The number of the format follows.
const (
	formatTitle = "consentd data directory, format "
	format      = "2"
)

// dataDir is an open data directory. Its lock keeps other processes out.
type dataDir struct {
	fs         vfs.FS
	path       string
	lock       io.Closer
	nodeID     string
	starts     []byte       // the numbers of the first start and of the newest ones
	startsMu   sync.Mutex   // for a stop notice before the end of addStart
	exchanging bool         // the databases are being replaced by those in offlineDir
	writes     sync.RWMutex // shared by writes of small files, and held by Close
	closed     bool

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
	switch _, isUnopened := errors.AsType[*os.PathError](err); {
	case isUnopened:
		return nil, dataDirError(err)
	case errors.Is(err, syscall.ENOLCK), errors.Is(err, errors.ErrUnsupported):
		return nil, fmt.Errorf("%w: the file system of %s can't lock files (%w), so a second "+
			"process could damage the data: use a local disk, or mount it with locks (for NFS, "+
			"without nolock and with rpc.statd running)", ErrDataDir, path, err)
	case err != nil:
		return nil, fmt.Errorf("%w: %s is in use (%w): stop the other consentd process, or "+
			"choose another directory", ErrDataDir, path, err)
	}
	d := &dataDir{fs: fs, path: path, lock: lock, bound: binding{state: stateNew}}
	if err := d.load(nodeID); err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	return d, nil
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

// load reads FORMAT, or creates it in an empty directory.
func (d *dataDir) load(nodeID string) error {
	text, err := durable.ReadFile(d.fs, d.join(formatFile))
	if errors.Is(err, os.ErrNotExist) {
		return d.create(nodeID)
	} else if err != nil {
		return dataDirError(err)
	}
	title, _, _ := strings.Cut(string(text), "\n")
	number, titled := strings.CutPrefix(title, formatTitle)
	if _, err := strconv.ParseUint(number, 10, 16); titled && err == nil && number != format &&
		number != exchangeFormat {
		return fmt.Errorf("%w: %s has format %s, but this version supports format %s: run the "+
			"version that wrote it", ErrDataDir, d.join(formatFile), number, format)
	}
	rest, whole := cutChecksum(string(text))
	node, lines, _ := strings.Cut(strings.TrimPrefix(rest, title+"\n"), "\n")
	node, named := strings.CutPrefix(node, "node: ")
	binding, ok := parseBinding(lines)
	d.exchanging = number == exchangeFormat
	if number != format && !d.exchanging || !whole || !named || !ok || !peernet.ValidNodeID(node) {
		return dataDirError(fmt.Errorf("%s is damaged", d.join(formatFile)))
	}
	d.nodeID, d.bound = node, binding
	if nodeID != "" && nodeID != d.nodeID {
		return fmt.Errorf("%w: %s belongs to node %q, not to %q: omit --node-id, or choose "+
			"another directory", ErrDataDir, d.path, d.nodeID, nodeID)
	}
	if d.exchanging {
		return dataDirError(d.finishExchange())
	}
	return dataDirError(d.removeOffline())
}

// create writes FORMAT, unless the directory has files that don't exist before the first start.
func (d *dataDir) create(nodeID string) error {
	names, err := d.fs.List(d.path)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrDataDir, err)
	}
	for _, name := range names { // first, because this error is more exact than the next one
		if slices.Contains(databases, name) {
			return dataDirError(fmt.Errorf("%s is missing, but %s exists: if you moved it, move "+
				"it back. If it is lost, this data directory can't be used any more",
				d.join(formatFile), d.join(name)))
		}
	}
	ours := []string{lockFile, formatFile + durable.TemporarySuffix, keyFile, "lost+found"}
	for _, name := range names {
		if !slices.Contains(ours, name) {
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
	d.starts = []byte(text[:len(text)-len(text)%startBytes])
	return dataDirError(err)
}

// addStart records the number of a start durably, after loadStarts.
func (d *dataDir) addStart(number []byte) error {
	d.startsMu.Lock()
	d.starts = append(d.starts, number...)
	if len(d.starts) > maxStarts*startBytes {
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
func (d *dataDir) lacks(known []byte) bool {
	newest, isOfThis := bytes.CutPrefix(known, d.firstStart())
	return isOfThis && !bytes.Contains(d.starts, newest)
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
	switch {
	case d.bound.state == stateNew:
		return d.setBinding(binding{state: stateJoining, clusterID: clusterID, founder: founder})
	case d.bound == (binding{state: stateJoining, clusterID: clusterID, founder: founder}):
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
func (d *dataDir) setBinding(to binding) error {
	if d.saveErr == nil {
		d.saveErr = d.save(format, to)
	}
	if d.saveErr == nil {
		d.bound = to
	}
	return d.saveErr
}

func (d *dataDir) save(format string, b binding) error {
	marker := fmt.Sprintf("%s%s\nnode: %s\n%s", formatTitle, format, d.nodeID, b.encode())
	if err := d.write(formatFile, marker+checksumLine(marker)); err != nil {
		return fmt.Errorf("%w: %w", ErrDataDir, err)
	}
	return nil
}

// checksumLine returns the last line of FORMAT. Without it, a flipped bit in an id would turn the
// replica into one of another cluster, which waits for ever.
func checksumLine(marker string) string {
	return fmt.Sprintf("%s%08x\n", checksumName, crc32.Checksum([]byte(marker), codec.Castagnoli))
}

// cutChecksum returns a text without its last line, or false if that isn't its checksumLine.
func cutChecksum(text string) (lines string, whole bool) {
	at := max(strings.LastIndex(text, checksumName), 0)
	return text[:at], text[at:] == checksumLine(text[:at])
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
		return refuse("%s is bound to cluster %s, which %s founds: if that one is lost, start %s "+
			"with an empty data directory", id, b.clusterID, b.founder, id)
	}
	return refuse("%s belongs to cluster %s: to have it in another one, remove it there, and "+
		"start it with an empty data directory", id, b.clusterID)
}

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

func parseBinding(lines string) (b binding, ok bool) {
	values := map[string]string{}
	for line := range strings.Lines(lines) {
		name, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), ": ")
		values[name] = value
	}
	b = binding{nodeState(values["state"]), values["cluster"], values["founder"]}
	known := slices.Contains([]nodeState{stateNew, stateJoining, stateMember}, b.state)
	return b, known && (b.state == stateNew) == (b.clusterID == "") && b.encode() == lines
}

// repairAdvice is the advice for a damaged data directory.
const repairAdvice = "move the data directory away, and keep its pseudonym.key. A replica of " +
	"several is removed by 'consentd cluster remove' and starts again with an empty one, and the " +
	"others fill it; one that is alone starts with an empty one that has that key, and " +
	"'consentd cluster restore' brings the newest backup back"

var errDamaged = errors.New(repairAdvice)

// repairHint classifies a file system error, and returns what to do about it.
func repairHint(err error) (fault, advice string) {
	switch {
	case isAny(err, syscall.ENOSPC, syscall.EDQUOT):
		return "the disk is full",
			"make space and start this replica again: nothing acknowledged is lost, and a " +
				"replica of a cluster catches up"
	case isAny(err, syscall.EMFILE, syscall.ENFILE):
		return "there are too many open files",
			"raise the limit (ulimit -n, or LimitNOFILE of the unit) and start this replica " +
				"again: nothing acknowledged is lost"
	case isAny(err, syscall.EACCES, syscall.EPERM):
		return "the data directory can't be used", "let the user that consentd runs as read and " +
			"write all that is in it"
	case isAny(err, syscall.EROFS):
		return "the disk is read-only",
			"it may be failing, so first back up its data with 'consentd cluster backup FILE " +
				"--data-dir DIR', which needs no writable disk. Then repair or replace it"
	case isAny(err, syscall.ENOENT, syscall.EISDIR, syscall.ENOTDIR):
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
	var system syscall.Errno
	switch {
	case err == nil, errors.Is(err, ErrDataDir), errors.Is(err, ErrPseudonymKey):
		return err
	case errors.Is(err, store.ErrFormat):
		return fmt.Errorf("%w: %w", ErrDataDir, err)
	case errors.As(err, &system):
		_, advice := repairHint(err)
		return fmt.Errorf("%w: %w: %s", ErrDataDir, err, advice)
	default:
		return fmt.Errorf("%w: %w: %w", ErrDataDir, err, errDamaged)
	}
}
