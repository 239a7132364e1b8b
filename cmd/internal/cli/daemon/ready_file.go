package daemon

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/lib/atomicfile"
)

// maxReadyFileBytes is a generous upper bound on the size of a ready file.
const maxReadyFileBytes = 1 << 20

func (f *Endpoints) writeReadyFile(ready ReadyOutput) error {
	if f.config.readyFile == "" {
		return nil
	}
	text, err := cli.ToJSON(ready)
	if err != nil {
		return err
	}
	target, err := f.resolveReadyFile()
	if err != nil {
		return err
	}
	if !target.IsStream {
		return target.Write(text)
	}

	// Write in a goroutine: a pipe without a reader blocks, and the server must still handle
	// signals.
	go func() {
		if err := target.Write(text); err != nil {
			f.Log.Error("failed to write --ready-file", "error", err)
		}
	}()
	return nil
}

// RemoveReadyFile removes the ready file, either at shutdown or to clean up after a killed process.
func (f *Endpoints) RemoveReadyFile() error {
	if f.config.readyFile == "" {
		return nil
	}
	target, err := f.resolveReadyFile()
	if err != nil {
		return err
	}
	return atomicfile.Remove(target.Path)
}

// resolveReadyFile rejects a path that holds other data, such as a key file passed by mistake.
func (f *Endpoints) resolveReadyFile() (atomicfile.Target, error) {
	path := f.config.readyFile
	target, err := atomicfile.Resolve(path)
	if err != nil {
		return target, fmt.Errorf("--ready-file: %w", err)
	}
	if target.HoldsData() && !isReadyFile(target) {
		f.config.readyFile = "" // avoid reporting the same error at shutdown
		return target, cli.UsageErrorf("--ready-file %s exists, and isn't a ready file: choose "+
			"another name, or delete it", path)
	}
	return target, nil
}

func isReadyFile(target atomicfile.Target) bool {
	if target.IsStream || target.Info.Size() > maxReadyFileBytes {
		return false
	}
	text, err := os.ReadFile(target.Path)
	if err != nil {
		return os.IsNotExist(err) // the previous server just removed it
	}

	// Accept an empty file (from mktemp) or a zero-filled file (after a power failure).
	if len(bytes.Trim(text, "\x00\n")) == 0 {
		return true
	}
	var ready ReadyOutput
	return json.Unmarshal(text, &ready) == nil && ready.PID != 0 && len(ready.Listen) > 0
}
