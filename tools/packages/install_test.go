package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/mod/module"
	"golang.org/x/mod/zip"
)

// TestGoInstall publishes the sources to a file-based module proxy and runs "go install" against
// it.
func TestGoInstall(t *testing.T) {
	const (
		path    = "github.com/consentd/consentd"
		version = "v0.2.1-0.20270115080000-0123456789ab"
	)
	sources, proxy := copySources(t), t.TempDir()
	published := filepath.Join(proxy, path, "@v")
	if err := os.MkdirAll(published, 0o755); err != nil {
		t.Fatal(err)
	}
	archive, err := os.Create(filepath.Join(published, version+".zip"))
	if err != nil {
		t.Fatal(err)
	}
	defer archive.Close()
	if err := zip.CreateFromDir(
		archive, module.Version{Path: path, Version: version}, sources,
	); err != nil {
		t.Fatal(err)
	}
	info := fmt.Sprintf(`{"Version": %q, "Time": "2027-01-15T08:00:00Z"}`, version)
	for name, content := range map[string]string{
		version + ".mod":  readFile(t, sources, "go.mod"),
		"list":            "",
		version + ".info": info,
		"../@latest":      info,
	} {
		if err := os.WriteFile(filepath.Join(published, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	downloaded, err := exec.CommandContext(t.Context(), "go", "env", "GOMODCACHE").Output()
	if err != nil {
		t.Fatal(err)
	}
	programs := t.TempDir()
	install := exec.CommandContext(t.Context(), "go", "install", path+"/cmd/consentd@"+version)
	install.Dir = programs
	install.Env = append(os.Environ(), "GOBIN="+programs, "GOMODCACHE="+t.TempDir(), "GOSUMDB=off",
		"GOPROXY=file://"+proxy+",file://"+strings.TrimSpace(string(downloaded))+"/cache/download",
		// Use the same flags as the package build, to share its build cache.
		"GOFLAGS=-trimpath -modcacherw", "CGO_ENABLED=0", "GOWORK=off")
	if out, err := install.CombinedOutput(); err != nil {
		t.Fatalf("go install: %v\n%s", err, out)
	}
	got, err := exec.CommandContext(
		t.Context(), filepath.Join(programs, "consentd"), "version",
	).CombinedOutput()
	if want := "consentd " + version + " (commit 0123456789ab, go"; err != nil ||
		!strings.HasPrefix(string(got), want) {
		t.Errorf("consentd version = %q, %v, want prefix %q", got, err, want)
	}
}
