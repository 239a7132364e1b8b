package cli

import (
	"runtime/debug"
	"testing"
)

// TestRecordedCommit covers binaries built in a checkout and binaries installed as a module.
func TestRecordedCommit(t *testing.T) {
	for name, of := range map[string]struct {
		version, revision, want string
	}{
		"checkout":       {"(devel)", "27da1c9aae5b", "27da1c9aae5b"},
		"no tag":         {"v0.0.0-20261220095228-27da1c9aae5b", "", "27da1c9aae5b"},
		"after a tag":    {"v0.2.1-0.20261220095228-27da1c9aae5b", "", "27da1c9aae5b"},
		"changed files":  {"v0.2.1-0.20261220095228-27da1c9aae5b+dirty", "", "27da1c9aae5b"},
		"a release":      {"v0.2.0", "", "unknown"},
		"a pre-release":  {"v0.2.0-rc1", "", "unknown"},
		"nothing at all": {"", "", "unknown"},
	} {
		info := &debug.BuildInfo{Main: debug.Module{Version: of.version}}
		if of.revision != "" {
			info.Settings = []debug.BuildSetting{{Key: "vcs.revision", Value: of.revision}}
		}
		if got := recordedCommit(info); got != of.want {
			t.Errorf("%s: recordedCommit() = %s, want %s", name, got, of.want)
		}
	}
}
