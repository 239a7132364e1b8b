package restore

import (
	"errors"
	"fmt"
	"io"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/internal/lib/durable"
)

// segmentBytes is the size of each segment but the last.
const segmentBytes = 4 << 20

// Spool stores an uploaded backup on disk until it has been read once. It consists of segments,
// each of which is removed as soon as it is read, so copying it into the log doesn't double its
// disk usage.
//
// It must be written completely before it is read, and isn't safe for concurrent use. Segments are
// useless after a crash, so they aren't synced, and end with durable.TemporarySuffix.
type Spool struct {
	fs           vfs.FS
	prefix       string
	segmentBytes int64

	size    int64 // the number of bytes written
	created int   // the number of segments created
	removed int   // the number of leading segments removed

	writing durable.Writer // the last segment, while it is open
	reading vfs.File       // the segment being read, or nil
}

// NewSpool returns an empty Spool. prefix is the path prefix of its segment files. The caller must
// close it.
func NewSpool(fs vfs.FS, prefix string) *Spool {
	return &Spool{fs: fs, prefix: prefix, segmentBytes: segmentBytes}
}

// Size returns the number of bytes that were written.
func (f *Spool) Size() int64 { return f.size }

// Write implements io.Writer. It must not be called after Read.
func (f *Spool) Write(p []byte) (written int, err error) {
	for written < len(p) {
		if f.size == int64(f.created)*f.segmentBytes {
			if err := f.createSegment(); err != nil {
				return written, err
			}
		}

		room := int64(f.created)*f.segmentBytes - f.size
		rest := p[written:]
		n, err := f.writing.Write(rest[:min(room, int64(len(rest)))])
		written += n
		f.size += int64(n)
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

func (f *Spool) createSegment() error {
	if err := closeFile(&f.writing.File); err != nil {
		return err
	}

	file, err := f.fs.Create(f.path(f.created), vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	f.writing.File = file
	f.created++
	return nil
}

// Read implements io.Reader.
func (f *Spool) Read(p []byte) (int, error) {
	if err := closeFile(&f.writing.File); err != nil {
		return 0, err
	}

	for f.removed < f.created {
		if f.reading == nil {
			file, err := f.fs.Open(f.path(f.removed))
			if err != nil {
				return 0, err
			}
			f.reading = file
		}

		n, err := f.reading.Read(p)
		if !errors.Is(err, io.EOF) {
			return n, err
		}
		if err := f.removeSegment(); err != nil || n > 0 {
			return n, err
		}
	}
	return 0, io.EOF
}

// removeSegment removes the oldest remaining segment.
func (f *Spool) removeSegment() error {
	err := errors.Join(closeFile(&f.reading), f.fs.Remove(f.path(f.removed)))
	f.removed++
	return err
}

// Close removes the segments that weren't read.
func (f *Spool) Close() error {
	err := closeFile(&f.writing.File)
	for f.removed < f.created {
		err = errors.Join(err, f.removeSegment())
	}
	return err
}

func (f *Spool) path(segment int) string {
	return fmt.Sprintf("%s-%06d%s", f.prefix, segment, durable.TemporarySuffix)
}

// closeFile closes a file unless it is nil, and sets it to nil.
func closeFile(file *vfs.File) error {
	if *file == nil {
		return nil
	}

	err := (*file).Close()
	*file = nil
	return err
}
