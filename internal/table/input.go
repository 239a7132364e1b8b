package table

import (
	"archive/zip"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/internal/table/xlsx"
)

// Input finds the files in paths, directories, ZIP archives and workbooks. It omits only hidden
// files and markers such as _SUCCESS, and returns a file that it can't read with its File.Err. The
// caller must call Close.
type Input struct {
	// Stdin is the input for the path "-". It is buffered, because a file is read several times.
	Stdin io.Reader

	// ReadsPipes buffers a named pipe like Stdin. Leave it unset if a path may be opened again.
	ReadsPipes bool

	// MaxUnpacked limits the total uncompressed size of all ZIPs and workbooks, in bytes. It also
	// disables gzip, whose size isn't known in advance. If it is 0, only the ratio is limited.
	MaxUnpacked uint64

	unpacked uint64
	hasStdin bool
	closers  []io.Closer
}

// Close releases the archives and buffers.
func (in *Input) Close() error {
	var errs []error
	for _, c := range in.closers {
		errs = append(errs, c.Close())
	}
	in.closers = nil
	return errors.Join(errs...)
}

// Path returns the files at a path, which may be "-". ctx interrupts the reading of a pipe.
func (in *Input) Path(ctx context.Context, name string) ([]*File, error) {
	if name == "-" {
		return in.stdin(ctx)
	}

	info, err := os.Stat(name)
	switch {
	case err != nil:
		return nil, err
	case info.IsDir():
		return in.directory(name, "", []fs.FileInfo{info})
	case info.Mode().IsRegular():
		files, err := in.file(name, info.Size())
		return files, withName(filepath.Base(name), err)
	case in.ReadsPipes:
		return in.stream(ctx, name, func() (io.ReadCloser, error) { return os.Open(name) })
	}
	return nil, fmt.Errorf("%s is a pipe or a device, which can be read only once: redirect it "+
		"to standard input, and pass - as the file name", name)
}

// Memory is like Path for an upload, which isn't decompressed if it is gzipped. Once ctx is done,
// its reads fail with ctx's error.
func (in *Input) Memory(ctx context.Context, name string, data []byte) ([]*File, error) {
	files, err := in.content(name, bytes.NewReader(data), int64(len(data)))
	for _, f := range files {
		open := f.open
		f.isGzip = false
		f.open = func() (io.ReadCloser, error) {
			content, err := open()
			return contextReader{content, ctx}, err
		}
	}
	return files, withName(name, err)
}

// contextReader is a reader that fails once its context is done.
type contextReader struct {
	io.ReadCloser
	ctx context.Context
}

func (r contextReader) Read(p []byte) (int, error) {
	if err := r.ctx.Err(); err != nil {
		return 0, err
	}
	return r.ReadCloser.Read(p)
}

// withName adds a file's name to an error, which may be nil.
func withName(name string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s: %w", name, err)
}

func (in *Input) stdin(ctx context.Context) ([]*File, error) {
	if in.Stdin == nil {
		return nil, errors.New("standard input isn't available")
	}
	if in.hasStdin {
		return nil, errors.New("standard input (-) can be specified only once")
	}
	in.hasStdin = true

	const name = "standard input"
	if spooled, isSpooled := in.Stdin.(textfile.Spooled); isSpooled {
		files, err := in.content(name, spooled, spooled.Size())
		return files, withName(name, err)
	}
	return in.stream(ctx, name, func() (io.ReadCloser, error) { return io.NopCloser(in.Stdin), nil })
}

// stream buffers a pipe. A goroutine reads it, because a blocked read can't be interrupted.
func (in *Input) stream(
	ctx context.Context, name string, open func() (io.ReadCloser, error),
) ([]*File, error) {
	from, to := io.Pipe()
	defer from.Close() //nolint:errcheck // it only ends the goroutine
	defer context.AfterFunc(ctx, func() { to.CloseWithError(ctx.Err()) })()
	go func() {
		to.CloseWithError((&File{open: open}).Read(func(pipe io.Reader) error {
			_, err := io.Copy(to, pipe)
			return err
		}))
	}()

	spool := &textfile.Spool{}
	in.closers = append(in.closers, spool)
	if _, err := io.Copy(spool, from); err != nil {
		return nil, withName(name, err)
	}
	files, err := in.content(name, spool, spool.Size())
	return files, withName(name, err)
}

// directory returns the files in and below a directory. It follows links, which are all that a
// mounted ConfigMap has. parents ends with the directory itself, and reveals a cycle.
func (in *Input) directory(dir, folder string, parents []fs.FileInfo) (all []*File, _ error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}

	for _, entry := range entries {
		if isOmitted(entry.Name()) {
			continue
		}
		name := filepath.Join(dir, entry.Name())
		files, err := in.directoryEntry(name, parents)
		if err != nil {
			files = []*File{{Name: entry.Name(), Err: err}}
		}
		all = append(all, files...)
	}
	return inFolder(folder, all), nil
}

func (in *Input) directoryEntry(name string, parents []fs.FileInfo) ([]*File, error) {
	info, err := os.Stat(name)
	isSame := func(parent fs.FileInfo) bool { return os.SameFile(parent, info) }
	switch {
	case err != nil:
		return nil, err
	case slices.ContainsFunc(parents, isSame):
		return nil, errors.New("the link leads to a directory that contains it: remove the link")
	case info.IsDir():
		return in.directory(name, filepath.Base(name)+"/", append(slices.Clip(parents), info))
	case !info.Mode().IsRegular():
		return nil, errors.New("a pipe or a device isn't read: save its content as a file")
	}

	if err := checkExtension(name); err != nil && info.Size() > 0 {
		return nil, err
	}
	return in.file(name, info.Size())
}

// inFolder marks files as found in a directory or ZIP, and prepends a folder to their own.
func inFolder(folder string, files []*File) []*File {
	for _, f := range files {
		f.Folder, f.IsInGroup = folder+f.Folder, true
	}
	return files
}

// file returns a regular file, or the files in it.
func (in *Input) file(name string, size int64) ([]*File, error) {
	content, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	files, err := in.content(filepath.Base(name), content, size)
	for _, f := range files {
		f.Path = name
	}

	// An export may have more parts than a process may open files, so only archives stay open.
	if len(files) != 1 || files[0].Sheet != nil || files[0].Archive != "" {
		in.closers = append(in.closers, content)
		return files, err
	}
	files[0].open = func() (io.ReadCloser, error) { return os.Open(name) }
	return files, content.Close()
}

// zipSignature is the magic number of a non-empty ZIP archive.
const zipSignature = "PK\x03\x04"

// content returns a text file, which may be gzipped, or the files in a ZIP archive or workbook.
func (in *Input) content(name string, content io.ReaderAt, size int64) ([]*File, error) {
	start := make([]byte, len(zipSignature))
	if _, err := content.ReadAt(start, 0); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	if string(start) == zipSignature {
		return in.archive(name, content, size)
	}

	f := &File{Name: name, size: size}
	f.isGzip = in.MaxUnpacked == 0 && bytes.HasPrefix(start, []byte(textfile.GzipSignature))
	f.open = func() (io.ReadCloser, error) {
		return io.NopCloser(io.NewSectionReader(content, 0, size)), nil
	}
	return []*File{f}, nil
}

// Limits against ZIP bombs. Real tables compress about 10:1, so an archive above 100:1 is unlikely
// to be a table, and could take days to process.
const (
	maxUncheckedBytes   = 64 << 20 // allowed with any compression ratio
	maxCompressionRatio = 100

	// maxNestedZIPBytes limits a workbook within a ZIP, which is kept in memory.
	maxNestedZIPBytes = 64 << 20
)

// checkUnpackedSize rejects a ZIP bomb before extraction, based on the declared entry sizes. These
// can be trusted, because archive/zip fails if an entry exceeds its declared size.
func (in *Input) checkUnpackedSize(archive *zip.Reader, packed int64) error {
	var unpacked uint64
	for _, entry := range archive.File {
		unpacked += min(entry.UncompressedSize64, 1<<50)
	}

	in.unpacked += unpacked
	if most := in.MaxUnpacked; most > 0 && in.unpacked > most {
		return textfile.TooLarge.Wrap(
			fmt.Errorf("uncompressed size is %d MiB (limit %d MiB): split the list",
				in.unpacked>>20, most>>20))
	}
	if unpacked > maxUncheckedBytes && unpacked > maxCompressionRatio*uint64(packed) {
		return fmt.Errorf(
			"uncompressed size is %d MiB, over %d times the file size: save the list as CSV",
			unpacked>>20, maxCompressionRatio)
	}
	return nil
}

// archive returns the files in a ZIP, or the sheets if the ZIP is a workbook.
func (in *Input) archive(name string, content io.ReaderAt, size int64) (all []*File, _ error) {
	archive, err := zip.NewReader(content, size)
	if err != nil {
		return nil, err
	}
	if err := in.checkUnpackedSize(archive, size); err != nil {
		return nil, err
	}
	for _, entry := range archive.File {
		entry.Name = strings.ReplaceAll(entry.Name, `\`, "/") // as some Windows tools write it
	}
	if xlsx.IsWorkbook(archive) {
		return sheetsOf(name, archive)
	}

	for _, entry := range archive.File {
		if entry.Mode().IsDir() || isOmitted(entry.Name) {
			continue
		}
		folder, base := path.Split(strings.TrimPrefix(entry.Name, "./"))
		files, err := in.archiveEntry(base, entry)
		if err != nil {
			files = []*File{{Name: base, Err: err}}
		}
		for _, f := range files {
			f.Archive = name
		}
		all = append(all, inFolder(folder, files)...)
	}
	return all, nil
}

// archiveEntry returns a file in a ZIP, or the sheets of a workbook in it.
func (in *Input) archiveEntry(name string, entry *zip.File) ([]*File, error) {
	if !entry.Mode().IsRegular() {
		return nil, errors.New("a link in an archive isn't read: add the file itself")
	}
	if err := checkExtension(name); err != nil && entry.UncompressedSize64 > 0 {
		return nil, err
	}
	isEncrypted := entry.Flags&1 != 0
	if isEncrypted || (entry.Method != zip.Store && entry.Method != zip.Deflate) {
		return nil, textfile.Encrypted.Wrap(errors.New("the file has a password or uses " +
			"unsupported compression: extract the archive, and pass the directory"))
	}

	f := &File{Name: name, size: sizeOf(entry), open: entry.Open}
	if !strings.HasPrefix(f.Extension(), ".xls") {
		return []*File{f}, nil
	}

	var packed []byte
	err := f.Read(func(content io.Reader) (err error) {
		packed, err = io.ReadAll(io.LimitReader(content, maxNestedZIPBytes+1))
		return err
	})
	if err != nil {
		return nil, err
	}
	if len(packed) > maxNestedZIPBytes {
		return nil, fmt.Errorf("the workbook is larger than %d MiB: pass it as a separate file",
			maxNestedZIPBytes>>20)
	}
	return in.archive(name, bytes.NewReader(packed), int64(len(packed)))
}

func sizeOf(entry *zip.File) int64 { return int64(min(entry.UncompressedSize64, 1<<62)) }

// sheetsOf returns all sheets of a workbook, including the hidden ones.
func sheetsOf(name string, archive *zip.Reader) (sheets []*File, _ error) {
	book, err := xlsx.Open(archive)
	if err != nil {
		return nil, err
	}
	for _, sheet := range book.Sheets {
		sheets = append(sheets, &File{
			Name:          name,
			Sheet:         sheet,
			IsOneOfSheets: len(book.Sheets) > 1,
			IsInGroup:     len(book.Sheets) > 1,
			open:          sheet.Part.Open,
			size:          sizeOf(sheet.Part),
		})
	}
	return sheets, nil
}
