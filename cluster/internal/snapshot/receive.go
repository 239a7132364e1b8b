package snapshot

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/internal/lib/durable"
	"github.com/consentd/consentd/internal/store"
	"github.com/klauspost/compress/s2"
)

// A received snapshot is stored as compressedHeader followed by the Snappy-compressed stream.
// Uncompressed files from 0.5.0 and earlier can still be read.
const (
	compressedMagic = streamMagicPrefix + "z"

	// blockBytes matches the ledger's block size, so that the file size predicts the ledger size.
	blockBytes = 16 << 10

	// syncBytes is the number of bytes between syncs and free-space checks. A single sync at the
	// end could take long enough to be reported as a hung disk.
	syncBytes = 8 << 20

	// ledgerPercent estimates the size of a ledger from the size of its compressed stream. It
	// leaves room for indexes and filters.
	ledgerPercent = 125
)

func compressedHeader() []byte { return encodeStreamHeader(compressedMagic, 0) }

// ErrNoSpace is returned for a snapshot whose stream and ledger don't fit on the disk.
var ErrNoSpace = errors.New("not enough disk space to install a snapshot")

// sink writes a snapshot that Raft takes or receives. It implements raft.SnapshotSink.
type sink struct {
	store *Store
	info  Info
	size  int64 // the announced size of the stream; 0 if it is unknown
	done  bool  // Close or Cancel was called

	// The fields below are set on the first write. They stay unset for local snapshots, which
	// contain no data.
	file       *streamFile
	compressor *s2.Writer
	check      *store.SnapshotVerifier // verifies the stream while it is written
	header     []byte                  // the stream header, up to HeaderBytes long
	progress   *progress
}

func (s *sink) ID() string { return s.info.Meta.ID }

// SetSize sets the expected stream size. Call it before the first write.
func (s *sink) SetSize(bytes int64) { s.size = bytes }

// Write appends a chunk of the stream received from another replica.
func (s *sink) Write(p []byte) (int, error) {
	if s.file == nil {
		if err := s.beginStream(); err != nil {
			return 0, s.noteResult(err)
		}
	}

	// Skip the header: the verifier checks only the store's snapshot data.
	inHeader := min(len(p), HeaderBytes-len(s.header))
	s.header = append(s.header, p[:inHeader]...)
	_, _ = s.check.Write(p[inHeader:]) // errors are reported by check.Err in Close

	n, err := s.compressor.Write(p)
	s.info.Meta.Size += int64(n)
	s.progress.add(int64(n))
	if err != nil {
		return n, s.noteResult(err)
	}

	if s.file.size-s.file.synced >= syncBytes {
		return n, s.Sync()
	}
	return n, nil
}

// beginStream creates the stream file.
func (s *sink) beginStream() error {
	file, err := s.store.fs.Create(s.path(), vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}

	s.file = &streamFile{Writer: durable.Writer{File: file}}
	s.compressor = s2.NewWriter(s.file,
		s2.WriterSnappyCompat(), s2.WriterBlockSize(blockBytes), s2.WriterConcurrency(1))
	s.check = store.NewSnapshotVerifier()
	s.progress = newProgress(s.store.options.Logger, "receiving a snapshot", s.size)
	s.progress.report(s.progress.message)

	_, err = s.file.Write(compressedHeader())
	return err
}

// Sync makes everything written so far durable, so that Close is fast even for a large stream. It
// returns ErrNoSpace if the ledger for the data so far wouldn't fit on the disk.
func (s *sink) Sync() error {
	if s.file == nil {
		return nil
	}
	if err := s.syncStream(); err != nil {
		return s.noteResult(err)
	}
	return nil
}

func (s *sink) syncStream() error {
	if err := s.compressor.Flush(); err != nil {
		return err
	}
	if err := s.file.sync(); err != nil {
		return err
	}
	return s.checkSpace()
}

// checkSpace returns ErrNoSpace if a ledger built from the data received so far wouldn't fit on the
// disk. This aborts a transfer before it uses half of the free space. The check can't be made up
// front, because only the uncompressed size is known then.
func (s *sink) checkSpace() error {
	usage, err := s.store.fs.GetDiskUsage(s.store.dir)
	if errors.Is(err, vfs.ErrUnsupported) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("reading the free disk space: %w", err)
	}

	stored := float64(s.file.size)
	free := float64(usage.AvailBytes)
	reserve := float64(s.store.options.ReserveBytes)
	if free >= stored*ledgerPercent/100+reserve {
		return nil
	}

	// Extrapolate the total size from the compression ratio so far.
	received := s.info.Meta.Size
	wholeFile := stored * float64(max(s.size, received)) / float64(max(received, 1))
	needed := wholeFile*(100+ledgerPercent)/100 + reserve
	return fmt.Errorf("%w: it needs about %.0f MiB in %s, and %.0f MiB are free: free up space "+
		"or enlarge the disk. The leader retries automatically",
		ErrNoSpace, needed/(1<<20), s.store.dir, (free+stored)/(1<<20))
}

// noteResult reports the result of receiving a stream, and returns err.
func (s *sink) noteResult(err error) error {
	if err != nil {
		s.store.options.Logger.Error("failed to receive a snapshot", "error", err)
	}
	if s.store.options.OnReceive != nil {
		s.store.options.OnReceive(err)
	}
	return err
}

// Close verifies the snapshot and publishes it durably. It rejects an incomplete or corrupt stream,
// which the leader then resends.
func (s *sink) Close() error {
	if s.done {
		return nil
	}
	s.done = true

	if s.file != nil {
		if err := s.noteResult(s.finishStream()); err != nil {
			err = fmt.Errorf("receiving snapshot %s: %w", s.ID(), err)
			return errors.Join(err, s.store.fs.Remove(s.path()))
		}
		s.progress.report("snapshot received")
	}
	return s.store.Publish(&s.info)
}

// finishStream verifies, syncs and closes a received stream, and reads the index that it covers.
func (s *sink) finishStream() (err error) {
	err = errors.Join(s.check.Err(), s.compressor.Close(), s.file.sync(), s.file.File.Close())
	if err != nil {
		return err
	}

	s.info.Streamed = true
	s.info.Covers, err = ReadStreamHeader(bytes.NewReader(s.header))
	return err
}

// Cancel aborts the snapshot, and removes any partially received data.
func (s *sink) Cancel() error {
	if s.done {
		return nil
	}
	s.done = true

	if s.file == nil {
		return nil
	}
	return errors.Join(s.file.File.Close(), s.store.fs.Remove(s.path()))
}

// path returns the temporary path of the stream, which Publish renames.
func (s *sink) path() string {
	return s.store.path(s.ID() + StreamSuffix + durable.TemporarySuffix)
}

// streamFile is the temporary file for an incoming snapshot.
type streamFile struct {
	durable.Writer
	size   int64
	synced int64 // the size at the last sync
}

func (f *streamFile) Write(p []byte) (int, error) {
	n, err := f.Writer.Write(p)
	f.size += int64(n)
	return n, err
}

func (f *streamFile) sync() error {
	f.synced = f.size
	return f.File.Sync()
}

// receivedStream reads a received snapshot from disk during installation.
type receivedStream struct {
	store    *Store
	info     *Info
	file     vfs.File
	content  io.Reader
	progress *progress

	closeOnce sync.Once
	closeErr  error
}

// openReceived opens the stream of a snapshot that has yet to be installed.
func (ss *Store) openReceived(info *Info) (io.ReadCloser, error) {
	file, err := ss.fs.Open(ss.path(info.Meta.ID + StreamSuffix))
	if err != nil {
		return nil, err
	}

	installed := newProgress(ss.options.Logger, "installing a snapshot", info.Meta.Size)
	installed.report(installed.message)
	return &receivedStream{
		store:    ss,
		info:     info,
		file:     file,
		content:  decompressed(file),
		progress: installed,
	}, nil
}

// decompressed returns a reader for a snapshot file, which may be compressed. Errors are deferred
// to Read.
func decompressed(file io.Reader) io.Reader {
	buffered := bufio.NewReaderSize(file, blockBytes)
	if header, _ := buffered.Peek(HeaderBytes); !bytes.Equal(header, compressedHeader()) {
		return buffered
	}

	_, _ = buffered.Discard(HeaderBytes) // can't fail after Peek
	return s2.NewReader(buffered, s2.ReaderMaxBlockSize(blockBytes))
}

func (s *receivedStream) Read(p []byte) (int, error) {
	n, err := s.content.Read(p)
	s.progress.add(int64(n))
	return n, err
}

// Close closes the file, and removes it if the snapshot was installed.
func (s *receivedStream) Close() error {
	s.closeOnce.Do(func() {
		if s.store.isApplied(s.info) {
			s.progress.report("snapshot installed")
		}
		s.closeErr = cmp.Or(s.file.Close(), s.store.removeInstalled(s.info))
	})
	return s.closeErr
}
