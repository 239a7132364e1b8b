package cluster

import (
	"os"
	"strings"
	"testing"
)

func TestCheckKeyLocation(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, dir := range []string{"data/keys", "data2", "moved"} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	for _, key := range []string{"data/pseudonym.key", "data/keys/other", "data2/key"} {
		if err := NewKeyFile(key); err != nil {
			t.Fatal(err)
		}
	}
	for link, target := range map[string]string{
		"dir-link":            "data",
		"key-link":            "data/pseudonym.key",
		"moved/pseudonym.key": "../data2/key",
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
