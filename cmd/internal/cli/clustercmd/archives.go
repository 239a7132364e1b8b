package clustercmd

import (
	"archive/tar"
	"bufio"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/lib/wording"
)

// archiveFormat is a format in which a backup job may have packed a backup.
type archiveFormat struct {
	name string
	// unpack is a command that unpacks the file %[1]s to the new path %[2]s.
	unpack string
	// result describes the backup's place afterwards, given that path.
	result string
	// filter is a command that unpacks standard input to standard output.
	filter string
}

// The files are redirected, because GNU tar takes a name with a colon for a remote host.
var (
	gzipFormat = archiveFormat{
		name:   "gzip",
		unpack: "gzip -dc < %s > %s",
		result: "%s",
		filter: "gzip -dc",
	}
	tarFormat = archiveFormat{
		name:   "tar.gz",
		unpack: "mkdir %[2]s && tar -xzf - -C %[2]s < %[1]s",
		result: "the backup in %s/",
		filter: "tar -xzOf -",
	}
	zipFormat = archiveFormat{
		name:   "ZIP",
		unpack: "unzip %s -d %s",
		result: "the backup in %s/",
		filter: "funzip",
	}
)

// The first bytes of a gzip file and a ZIP file. No backup begins with either.
const (
	gzipMagic = "\x1f\x8b"
	zipMagic  = "PK\x03\x04"
)

// openBackup is like cli.Context.OpenInput, but rejects an archive with the command that unpacks
// it. A server couldn't give that command, because it doesn't know the file's name.
func openBackup(c *cli.Context, path string) (in io.ReadCloser, size int64, err error) {
	file, size, err := c.OpenInput(path)
	if err != nil {
		return nil, 0, err
	}

	buffered := bufio.NewReader(file)
	if err := rejectArchive(buffered, path, size); err != nil {
		_ = file.Close() // read-only
		return nil, 0, err
	}
	return struct {
		io.Reader
		io.Closer
	}{buffered, file}, size, nil
}

// rejectArchive returns an error if the input is an archive. Otherwise it consumes nothing.
func rejectArchive(in *bufio.Reader, path string, size int64) error {
	begin, err := in.Peek(len(zipMagic))
	if err != nil && !errors.Is(err, io.EOF) {
		return fmt.Errorf("failed to read the backup: %w", err)
	}

	var format archiveFormat
	switch {
	case string(begin) == zipMagic:
		format = zipFormat
	case !strings.HasPrefix(string(begin), gzipMagic):
		return nil
	case isGzippedTar(in):
		format = tarFormat
	default:
		format = gzipFormat
	}
	return fmt.Errorf("%w (BACKUP_UNUSABLE): %s", consent.ErrBackup, format.advice(path, size))
}

func isGzippedTar(in io.Reader) bool {
	unzipped, err := gzip.NewReader(in)
	if err != nil {
		return false
	}
	_, err = tar.NewReader(unzipped).Next()
	return err == nil
}

// advice says how to unpack the archive at path, whose size is 0 if it is a pipe.
func (f archiveFormat) advice(path string, size int64) string {
	if isPipe := size == 0; isPipe {
		return fmt.Sprintf("the input is a %s file. If it contains only the backup, unpack it by "+
			"piping it through:\n    %s", f.name, f.filter)
	}

	// The target is in the working directory, because a volume with backups may be read-only.
	target := unusedName("backup", ".unpacked")
	return fmt.Sprintf("%s is a %s file. Unpack it, and use %s instead:\n    %s", path, f.name,
		fmt.Sprintf(f.result, target), fmt.Sprintf(f.unpack, wording.ShellQuote(path), target))
}

// unusedName appends suffix to path until no file has that name.
func unusedName(path, suffix string) string {
	for {
		path += suffix
		if _, err := os.Lstat(path); err != nil {
			return path
		}
	}
}
