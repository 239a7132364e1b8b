package consenttable

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/internal/lib/wording"
)

// stdinPath is the path that stands for standard input.
const stdinPath = "-"

// nameOf returns the display name for path.
func nameOf(path string) string {
	if path == stdinPath {
		return "standard input"
	}
	return path
}

// sizeOf returns the total size of the files, or 0 if any is a pipe. It fails on a missing file or
// a directory, so that a typo in the last path is reported immediately.
func sizeOf(paths []string) (size int64, err error) {
	hasPipe := false
	for _, path := range paths {
		if path == stdinPath {
			hasPipe = true
			continue
		}

		info, err := os.Stat(path)
		if err != nil {
			return 0, err
		}
		if info.IsDir() {
			return 0, fmt.Errorf("%s is a directory: specify files, such as %s/*.csv", path,
				wording.ShellQuote(path))
		}
		size += info.Size()
		hasPipe = hasPipe || !info.Mode().IsRegular()
	}

	if hasPipe {
		return 0, nil
	}
	return size, nil
}

// open returns a reader that fails once the context is canceled. It copies in a goroutine, because
// a blocked read from a pipe can't be interrupted.
func open(ctx context.Context, path string, stdin io.Reader) io.ReadCloser {
	content, writer := io.Pipe()
	stop := context.AfterFunc(ctx, func() { writer.CloseWithError(ctx.Err()) })

	go func() {
		defer stop()
		writer.CloseWithError(copyContent(writer, path, stdin))
	}()
	return content
}

func copyContent(to io.Writer, path string, stdin io.Reader) error {
	from := stdin
	if path != stdinPath {
		file, err := os.Open(path)
		if err != nil {
			return err
		}
		defer file.Close() //nolint:errcheck // read-only
		from = file
	}

	_, err := io.Copy(to, from)
	return err
}

// compressors maps the signatures of unsupported compression formats to their programs.
var compressors = map[string]string{
	"\x28\xb5\x2f\xfd": "zstd",
	"\xfd7zXZ\x00":     "xz",
	"BZh":              "bzip2",
	"\x04\x22\x4d\x18": "lz4",
}

// decode returns a line reader for file, which may be gzipped.
func decode(file io.Reader, encoding string) (*textfile.Lines, error) {
	text := bufio.NewReaderSize(file, textfile.SampleBytes)
	signature, _ := text.Peek(len(textfile.GzipSignature)) // errors surface in the next Peek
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

	for signature, program := range compressors {
		if bytes.HasPrefix(start, []byte(signature)) {
			return nil, fmt.Errorf("%s compression isn't supported: decompress the file with "+
				"%[1]s -dc FILE > table.csv, or use gzip", program)
		}
	}

	if bytes.HasPrefix(start, []byte("PK\x03\x04")) || bytes.HasPrefix(start, []byte("PAR1")) {
		return nil, errors.New("ZIP, Excel and Parquet files aren't supported: export the table " +
			"as CSV, TSV or JSON Lines")
	}
	if err := textfile.CheckSignature(start); err != nil {
		return nil, err
	}

	// Detect CR-only line endings. Otherwise the whole file would be read as one header line.
	crEndsLine := !bytes.Contains(start, []byte("\n")) && bytes.Contains(start, []byte("\r"))
	return textfile.NewLines(text, encoding, crEndsLine)
}
