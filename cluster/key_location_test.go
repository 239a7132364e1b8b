package cluster

import (
	"os"
	"runtime"
	"strings"
	"testing"

	"github.com/consentd/consentd/cluster/internal/datadir"
)

func TestCheckKeyLocation(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, dir := range []string{"data/keys", "data2", "moved", "second"} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	for _, key := range []string{
		"data/pseudonym.key", "data/keys/other", "data2/key", "lost-pseudonym.key",
		"second/pseudonym.key", "second-pseudonym.key",
	} {
		if err := NewKeyFile(key); err != nil {
			t.Fatal(err)
		}
	}
	for link, target := range map[string]string{
		"dir-link":            "data",
		"key-link":            "data/pseudonym.key",
		"moved/pseudonym.key": "../data2/key",

		"second-pseudonym-2.key": "unmounted/key",
	} {
		if err := os.Symlink(target, link); err != nil {
			t.Fatal(err)
		}
	}

	const move, set = "mv -n", "set --pseudonym-key-file"
	for _, tt := range []struct{ name, dataDir, keyFile, want string }{
		{"default", "data", "", move},
		{"default, named", "data", absolutePath("data/pseudonym.key"), move},
		{"subdirectory", "data/", "data/keys/other", move},
		{"link to the key", "data", "key-link", move},
		{"link to the directory", "dir-link", "data/pseudonym.key", move},
		{"targets exist", "second", "", "second-pseudonym-3.key"},
		{"lost directory", "lost", "", "may be lost"},
		{"new directory", "new/data", "", set},
		{"new key behind a link", "data", "dir-link/new.key", set},
		{"directory with the same prefix", "data", "data2/key", ""},
		{"link out of the directory", "moved", "", ""},
		{"new key outside", "new/data", "new/key", ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var got string
			if err := CheckKeyLocation(tt.dataDir, tt.keyFile); err != nil {
				got = err.Error()
			}
			if (got == "") != (tt.want == "") || !strings.Contains(got, tt.want) {
				t.Errorf("CheckKeyLocation(%q, %q) = %q, want %q",
					tt.dataDir, tt.keyFile, got, tt.want)
			}
		})
	}
}

func TestKeyWarningNamesNoPathBesideAMountPoint(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("/proc is the mount point of this test")
	}

	const want = `mv -n /proc/version "${NEW_KEY_FILE:?}"`
	if got := keyWarning("/proc", "/proc/version"); !strings.Contains(got, want) {
		t.Errorf("keyWarning(/proc) = %q, want it to contain %q", got, want)
	}
}

func TestNoNewKeyBesideAMovedKey(t *testing.T) {
	for _, tt := range []struct{ name, moved, keyFile string }{
		{"default", "data-pseudonym.key", ""},
		{"second target", "data-pseudonym-2.key", ""},
		{"mistyped flag", "data-pseudonym.key", "data-pseudonym"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Chdir(t.TempDir())
			if err := NewKeyFile(tt.moved); err != nil {
				t.Fatal(err)
			}

			// The second attempt finds the files that the first one left.
			for range 2 {
				n, err := Open(t.Context(), Options{DataDir: "data/", PseudonymKeyFile: tt.keyFile})
				if err == nil {
					closeNode(t, n)
				}
				wantError(t, err, datadir.ErrKeyUnusable,
					"--pseudonym-key-file", tt.moved, "may be lost")
			}
		})
	}
}
