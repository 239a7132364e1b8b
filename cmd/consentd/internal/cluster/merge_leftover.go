package cluster

import (
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/pflag"

	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/cmd/internal/cli"
)

// The merge of 0.10.0 backed up the cluster, restored the source, and then restored that backup. If
// it was interrupted in between, the backup in its work directory is the only copy of the cluster's
// consents. So that file is never deleted, and only the operator decides whether to restore it.

// checkLeftover returns an error if an interrupted merge of 0.10.0 may have replaced the cluster's
// consents. If it certainly hasn't, checkLeftover marks its backup as obsolete.
func (m *merge) checkLeftover(clusterID string, epoch uint64) error {
	name := "consentd-merge-" + url.PathEscape(clusterID) + ".backup"
	path, err := filepath.Abs(filepath.Join(m.workDir, name))
	if err != nil {
		return err
	}

	file, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("%w: set --work-dir to a readable directory", err)
	}
	leftover, err := cluster.Inspect(file)
	_ = file.Close() // read-only

	// That merge also saved its source, which may have been piped.
	source := strings.TrimSuffix(path, ".backup") + ".source"
	if _, err := os.Stat(source); err == nil {
		m.c.Messagef("%s is the source of an interrupted merge: merge it too, unless you still "+
			"have its original, and then delete it", source)
	}

	obsolete := unusedName(path, ".obsolete")
	moveAway := "mv " + cli.ShellQuote(path) + " " + cli.ShellQuote(obsolete)
	if err != nil {
		return fmt.Errorf("failed to read %s, which an interrupted merge of 0.10.0 has left: %w. "+
			"If the cluster lacks consents, restore its newest backup with --replace. Then move "+
			"the file away, and merge again:\n    %s", path, err, moveAway)
	}

	// Every restore starts a new epoch.
	if leftover.Epoch != epoch {
		return fmt.Errorf(`an interrupted merge of 0.10.0 has left %s.
The cluster may have the consents of that merge's source, and this file the only copy of its own.
Choose one, and then merge again:
  - Restore the file. That keeps all opt-outs, but discards the consents since %s, so replay them:
    consentd cluster restore %s --replace%s && %s
  - If the consents from just before that time are in the cluster, move the file away:
    %[5]s`, path, cli.TimeText(leftover.MadeAt), cli.ShellQuote(path), m.globalFlags, moveAway)
	}

	if err := os.Rename(path, obsolete); err != nil {
		return fmt.Errorf("%w: move that file away, and merge again", err)
	}
	m.c.Messagef("an interrupted merge of 0.10.0 has left a backup, but the cluster still has "+
		"its consents: renamed it to %s, which you may delete", obsolete)
	return nil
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

// changedFlags returns the flags that the user has set, each with a leading space.
func changedFlags(flags *pflag.FlagSet) (text string) {
	flags.VisitAll(func(flag *pflag.Flag) {
		if flag.Changed {
			text += " " + cli.ShellQuote("--"+flag.Name+"="+flag.Value.String())
		}
	})
	return text
}
