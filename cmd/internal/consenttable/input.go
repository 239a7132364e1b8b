package consenttable

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sync/atomic"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/textfile"
)

// input is a file that can be read several times.
type input struct {
	name  string      // for messages
	info  os.FileInfo // at the time of Open
	spool *os.File    // the copy of a pipe; nil for a regular file
}

// openInput returns the input at a path. It copies a pipe, and "-" for stdin, to a temporary file.
func openInput(ctx context.Context, path string, stdin io.Reader) (*input, error) {
	if path == "-" {
		return spoolInput(ctx, "standard input", stdin)
	}

	info, err := os.Stat(path)
	switch {
	case err != nil:
		return nil, err
	case info.IsDir():
		return nil, fmt.Errorf("%s is a directory: name the files in it, such as %s", path,
			cli.ShellQuote(path)+"/*.csv")
	case info.Mode().IsRegular():
		return &input{name: path, info: info}, nil
	}

	pipe, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer pipe.Close() //nolint:errcheck // it was only read
	return spoolInput(ctx, path, pipe)
}

func spoolInput(ctx context.Context, name string, pipe io.Reader) (*input, error) {
	const remedy = "set TMPDIR to a writable directory with enough space, or import a file"

	spool, err := os.CreateTemp("", "consentd-")
	if err != nil {
		return nil, fmt.Errorf("failed to buffer %s: %w: %s", name, err, remedy)
	}
	_ = os.Remove(spool.Name()) // so that a crash leaves no ids behind; Windows refuses
	in := &input{name: name, spool: spool}

	// A read from a pipe can't be canceled, so it runs in another goroutine.
	copied := make(chan error, 1)
	go func() {
		_, err := io.Copy(spool, pipe)
		copied <- err
	}()
	select {
	case err = <-copied:
	case <-ctx.Done():
		err = ctx.Err()
	}

	if err == nil {
		in.info, err = spool.Stat()
	}
	if err != nil {
		in.close()
		return nil, fmt.Errorf("failed to buffer %s: %w: %s", name, err, remedy)
	}
	return in, nil
}

func (in *input) close() {
	if in.spool != nil {
		_ = in.spool.Close()           // its content is no longer needed
		_ = os.Remove(in.spool.Name()) // usually it has no name any more
	}
}

// read calls use with the lines of the input, and adds the bytes that it reads to progress. It
// returns an error if the file isn't the one that was validated.
func (in *input) read(progress *atomic.Int64, use func(*textfile.Lines) error) error {
	file := in.spool
	if file == nil {
		var err error
		if file, err = os.Open(in.name); err != nil {
			return err
		}
		defer file.Close() //nolint:errcheck // it was only read
	}
	if err := in.checkUnchanged(file); err != nil {
		return err
	}

	lines, err := decode(countingReader{io.NewSectionReader(file, 0, in.info.Size()), progress})
	if err != nil {
		return fmt.Errorf("%s: %w", in.name, err)
	}
	if err := use(lines); err != nil {
		return err
	}
	return in.checkUnchanged(file)
}

func (in *input) checkUnchanged(file *os.File) error {
	now, err := file.Stat()
	if err != nil {
		return err
	}
	if now.Size() != in.info.Size() || !now.ModTime().Equal(in.info.ModTime()) {
		return fmt.Errorf("%s changed while it was read: wait for the export to finish, and run "+
			"the command again", in.name)
	}
	return nil
}

// decode returns the lines of a file, which may be gzipped. The text is UTF-8, unless it starts
// with the byte order mark of UTF-16, which PowerShell writes.
func decode(file io.Reader) (*textfile.Lines, error) {
	text := bufio.NewReaderSize(file, textfile.SampleBytes)
	signature, _ := text.Peek(len(textfile.GzipSignature)) // the next Peek repeats an error
	if string(signature) == textfile.GzipSignature {
		unzipped, err := textfile.NewGzipReader(text)
		if err != nil {
			return nil, err
		}
		text = bufio.NewReaderSize(unzipped, textfile.SampleBytes)
	}

	start, err := text.Peek(textfile.SampleBytes)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}

	encoding := textfile.UTF8
	switch {
	case bytes.HasPrefix(start, []byte("\xff\xfe")), bytes.HasPrefix(start, []byte("\xfe\xff")):
		encoding = textfile.UTF16
	case bytes.HasPrefix(start, []byte("PK\x03\x04")), bytes.HasPrefix(start, []byte("PAR1")):
		return nil, errors.New("ZIP, Excel and Parquet files aren't supported: export the table " +
			"as CSV, TSV or JSON Lines")
	}

	// Without this, a file with the line ends of old Macs would be a header without rows.
	crEndsLine := !bytes.Contains(start, []byte("\n")) && bytes.Contains(start, []byte("\r"))
	return textfile.NewLines(text, encoding, crEndsLine)
}

type countingReader struct {
	io.Reader
	count *atomic.Int64
}

func (r countingReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	r.count.Add(int64(n))
	return n, err
}
