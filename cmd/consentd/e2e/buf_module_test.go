package e2e

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestBufGeneratesOnlyPublicAPI runs the buf command in docs/grpc.md.
func TestBufGeneratesOnlyPublicAPI(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath(checkout(t) + "/.tools/buf"); err != nil {
		t.Skip("buf is missing: run make tools")
	}

	folder := t.TempDir()
	out := filepath.Join(folder, "out")
	writeProgram(t, folder, "buf.gen.yaml", "version: v2\nplugins:\n"+
		"  - {local: protoc-gen-go, opt: paths=source_relative, out: out}\n")
	command := pageBlocks(t, "docs/grpc.md", "buf generate")[0]
	script := "PATH=$CONSENTD/.tools:$PATH\n" +
		strings.Replace(command, "../consentd", `"$CONSENTD"`, 1)
	if output, err := runScript(t, folder, script, "CONSENTD="+checkout(t)); err != nil {
		t.Fatalf("%s failed: %v\n%s", command, err, output)
	}

	all, _ := fs.Glob(os.DirFS(out), "*/*/*")
	public, _ := fs.Glob(os.DirFS(out), "consent/v1/*")
	sources, _ := filepath.Glob(checkout(t) + "/proto/consent/v1/*.proto")
	if len(all) != len(sources) || len(public) != len(sources) {
		t.Errorf("buf generated %q, want only the %d files of consent/v1", all, len(sources))
	}
}

func TestBufAndProtocImportSameFiles(t *testing.T) {
	const forBuf, forProtoc = "internal/proto/imports/", "proto/"
	names, err := fs.Glob(os.DirFS(checkout(t)+"/"+forBuf), "google/*/*")
	if err != nil || len(names) == 0 {
		t.Fatalf("files in %s = %q, %v, want at least one", forBuf, names, err)
	}

	for _, name := range names {
		if readCheckout(t, forBuf+name) != readCheckout(t, forProtoc+name) {
			t.Errorf("%s differs between %s and %s: copy it", name, forBuf, forProtoc)
		}
	}
}
