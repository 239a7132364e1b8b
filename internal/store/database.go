package store

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/atomicfs"
	"github.com/consentd/consentd/internal/lib/durable"
)

// OpenDatabase wraps pebble.Open, and adds the damaged file's name to its errors. It also rejects a
// database with a missing marker file.
func OpenDatabase(dir string, o *pebble.Options) (*pebble.DB, error) {
	if err := CheckDatabaseFormat(o.FS, dir); err != nil {
		return nil, err
	}
	names, err := listDir(o.FS, dir)
	if err != nil {
		return nil, err
	}
	if err := checkMarkers(dir, names); err != nil {
		return nil, err
	}

	db, err := pebble.Open(dir, o)
	if err != nil {
		return nil, nameDamagedFile(dir, names, o, err)
	}
	return db, nil
}

// errMissingMarker is returned for a directory that contains data but lacks a marker file.
var errMissingMarker = errors.New("the database is damaged")

// checkMarkers returns errMissingMarker if a database contains sstables but lacks one of Pebble's
// two marker files. Without the manifest marker, Pebble would treat the database as new, replaying
// its WAL but ignoring all sstables.
func checkMarkers(dir string, names []string) error {
	isTable := func(name string) bool { return strings.HasSuffix(name, ".sst") }
	if !slices.ContainsFunc(names, isTable) {
		return nil
	}

	for _, marker := range []string{"marker.manifest.", "marker.format-version."} {
		isMarker := func(name string) bool { return strings.HasPrefix(name, marker) }
		if !slices.ContainsFunc(names, isMarker) {
			return fmt.Errorf("%w: %s contains tables, but the marker file %s* is missing",
				errMissingMarker, dir, marker)
		}
	}
	return nil
}

// nameDamagedFile adds the damaged file's path to an error from pebble.Open. names lists the
// database's files.
func nameDamagedFile(dir string, names []string, o *pebble.Options, openErr error) error {
	if err := optionsError(dir, names, o, openErr); err != nil {
		return err
	}

	if isDamagedLog(openErr) {
		// Pebble doesn't report which log file is damaged, so the error names them all.
		var logs []string
		for _, name := range slices.Sorted(slices.Values(names)) {
			if strings.HasSuffix(name, ".log") {
				logs = append(logs, o.FS.PathJoin(dir, name))
			}
		}
		if len(logs) > 0 {
			return fmt.Errorf("%s: %w", strings.Join(logs, " or "), openErr)
		}
	}

	return WithCorruptFile(openErr)
}

// isDamagedLog reports whether err indicates corruption in Pebble's write-ahead log. Such errors
// carry no path, and can only be recognized by their message.
func isDamagedLog(err error) bool {
	hasPath := pebble.ExtractDataCorruptionInfo(err) != nil
	return !hasPath && pebble.IsCorruptionError(err) &&
		strings.Contains(strings.ToLower(err.Error()), "wal")
}

// CheckDatabaseFormat returns ErrFormat if this version of Pebble doesn't support the format of the
// database in dir. Pebble's own error would suggest corruption.
func CheckDatabaseFormat(fs vfs.FS, dir string) error {
	names, err := listDir(fs, dir)
	if err != nil || len(names) == 0 {
		return err
	}

	marker, err := atomicfs.ReadMarker(fs, dir, formatMarker)
	if err != nil {
		return fmt.Errorf("%s: %w", dir, err)
	}

	// Ignore a format version that doesn't parse. pebble.Open reports that problem.
	oldest, newest := uint64(pebble.FormatMinSupported), uint64(pebble.FormatNewest)
	format, err := strconv.ParseUint(marker, 10, 32)
	if err == nil && (format < oldest || format > newest) {
		return fmt.Errorf("%s: %w (found database format %d, expected %d to %d)",
			dir, ErrFormat, format, oldest, newest)
	}
	return nil
}

// formatMarker is the name of the marker in which Pebble stores a database's format.
const formatMarker = "format-version"

// listDir returns the names in a directory, or none if the directory doesn't exist.
func listDir(fs vfs.FS, dir string) ([]string, error) {
	names, err := fs.List(dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	return names, err
}

// WithCorruptFile adds the corrupt file's path to an error, if Pebble reports it.
func WithCorruptFile(err error) error {
	if info := pebble.ExtractDataCorruptionInfo(err); info != nil {
		return fmt.Errorf("%s: %w", info.Path, info.Details)
	}
	return err
}

// knownComparers matches the names of all comparers of past and future versions of consentd. The
// number at the end is the version of the key order.
var knownComparers = regexp.MustCompile(`^consentd\.[a-z]+\.[0-9]+$`)

// optionsError returns an error with the path of the database's newest OPTIONS file if Pebble can't
// use that file, because Pebble's own error omits the path. The error is ErrFormat if the file
// specifies the comparer of another consentd version.
func optionsError(dir string, names []string, o *pebble.Options, openErr error) error {
	files := slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		return !strings.HasPrefix(name, "OPTIONS-")
	})
	if len(files) == 0 {
		return nil
	}
	// File numbers are zero-padded, so the name that sorts last is the newest.
	path := o.FS.PathJoin(dir, slices.Max(files))

	ours := o.Clone()
	ours.EnsureDefaults()
	contents, err := durable.ReadFile(o.FS, path)
	if err == nil && ours.CheckCompatibility(dir, string(contents)) == nil {
		return nil
	}

	for line := range strings.Lines(string(contents)) {
		name, isComparer := strings.CutPrefix(strings.TrimSpace(line), "comparer=")
		if isComparer && name != ours.Comparer.Name && knownComparers.MatchString(name) {
			return fmt.Errorf("%s: %w (found key order %s, expected %s)",
				path, ErrFormat, name, ours.Comparer.Name)
		}
	}
	return fmt.Errorf("%s: %w", path, openErr)
}
