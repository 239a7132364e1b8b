package datadir

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/internal/lib/atomicfile"
	"github.com/consentd/consentd/internal/lib/durable"
	"github.com/consentd/consentd/internal/lib/fileowner"
)

// The key file is accessed through package os, because vfs.FS doesn't support file permissions.

// ErrKeyUnusable is returned when a key file is missing, unreadable, or belongs to another cluster.
var ErrKeyUnusable = errors.New("unusable pseudonym key")

const keyFileHeader = `# The pseudonym key of a consentd cluster. Every replica needs it, and no record can be found again without it.
# Keep a copy in a safe place, apart from the backups of the data. It can't be changed.
`

// CreateKey creates a file with a random pseudonym key for a new cluster, readable only by its
// owner. It returns ErrKeyUnusable if the file exists.
func CreateKey(path string) error {
	var key [16]byte
	rand.Read(key[:])

	err := writeKeyTo(path, key)
	if errors.Is(err, os.ErrExist) {
		return fmt.Errorf("%w: %s exists and won't be overwritten: choose another name",
			ErrKeyUnusable, path)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrKeyUnusable, err)
	}
	return nil
}

// ReadKey returns the key in a file, and warns if other users can read it. The error for a missing
// file also wraps os.ErrNotExist.
func ReadKey(path string, log *slog.Logger) (key [16]byte, err error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return key, fmt.Errorf("%w: %w: make it readable by the consentd user, or copy it from "+
			"another replica or from your key backup", ErrKeyUnusable, err)
	}

	// Only warn about a world-readable file, because orchestrators often mount secrets that way.
	// Group access is fine: Kubernetes uses it to give containers their secrets.
	if info, err := os.Stat(path); err == nil && info.Mode().Perm()&0o007 != 0 {
		log.Warn("pseudonym key is readable by other users", "hint", "chmod 600",
			"file", path, "mode", info.Mode().Perm().String())
	}
	return ParseKey(path, string(text))
}

// ParseKey parses the contents of a key file, skipping leading blank lines and comments.
func ParseKey(path, text string) (key [16]byte, err error) {
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}

		raw, err := hex.DecodeString(line)
		if err != nil || len(raw) != len(key) {
			break
		}
		return [16]byte(raw), nil
	}
	return key, fmt.Errorf("%w: invalid key in %s (expected 32 hexadecimal digits): copy it from "+
		"another replica or from your key backup", ErrKeyUnusable, path)
}

// writeKeyTo writes a key to a new file, or to a stream such as /dev/stdout.
func writeKeyTo(path string, key [16]byte) error {
	target, err := atomicfile.Resolve(path)
	switch {
	case err != nil:
		return err
	case target.HoldsData():
		return os.ErrExist
	case target.IsStream:
		return target.Write([]byte(keyText(key)))
	default:
		return writeKey(vfs.Default, target.Path, key)
	}
}

func keyText(key [16]byte) string { return keyFileHeader + hex.EncodeToString(key[:]) + "\n" }

// writeKey creates the file atomically, and fails if it exists.
func writeKey(fs vfs.FS, path string, key [16]byte) error {
	// CreateTemp gives the file the mode 0600.
	temp, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".*"+durable.TemporarySuffix)
	if err != nil {
		return err
	}
	fileowner.Inherit(temp)

	// The temporary file is removed after a failure too, because it may hold the secret.
	err = fillAndPlace(fs, temp, path, key)
	if err := errors.Join(err, fs.RemoveAll(temp.Name())); err != nil {
		return err
	}
	return durable.SyncDir(fs, filepath.Dir(path))
}

// fillAndPlace writes key to the empty file temp, and moves the file to path.
func fillAndPlace(fs vfs.FS, temp *os.File, path string, key [16]byte) error {
	if err := temp.Close(); err != nil {
		return err
	}
	file, err := fs.OpenReadWrite(temp.Name(), vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}

	_, err = file.Write([]byte(keyText(key)))
	if err := errors.Join(err, file.Sync(), file.Close()); err != nil {
		return err
	}
	return placeWithoutReplacing(fs, temp.Name(), path)
}

// placeWithoutReplacing moves temp to path. Unlike a plain rename, it fails if path exists.
func placeWithoutReplacing(fs vfs.FS, temp, path string) error {
	if fs.Link(temp, path) == nil {
		return nil
	}

	// Hard links may be unsupported, so reserve the name with an empty file and rename over it.
	empty, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	closeErr := empty.Close()

	if err := fs.Rename(temp, path); err != nil {
		// Remove the empty file, or the next attempt would mistake it for an existing key.
		return errors.Join(closeErr, err, fs.Remove(path))
	}
	return closeErr
}
