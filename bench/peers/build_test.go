package peers

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// module identifies the Go module of a competing server, in the version of the published results.
type module struct{ path, version, command string }

var (
	openFGAModule = module{"github.com/openfga/openfga", "v1.23.1", "./cmd/openfga"}
	spiceDBModule = module{"github.com/authzed/spicedb", "v1.57.1", "./cmd/spicedb"}
	cerbosModule  = module{"github.com/cerbos/cerbos", "v0.55.0", "./cmd/cerbos"}
)

// build compiles the server in its own module, with its upstream dependency versions. A shared
// module would ignore the replace directive that Cerbos needs. build also prints the version as a
// benchmark configuration line.
func (m module) build(ctx context.Context, b *testing.B) (binary string) {
	b.Helper()
	text, err := exec.CommandContext(
		ctx, "go", "mod", "download", "-json", m.path+"@"+m.version,
	).Output()
	var found struct{ Dir, Error string }
	if _ = json.Unmarshal(text, &found); found.Dir == "" {
		b.Fatalf("failed to download %s: %v %s", m.path, err, found.Error)
	}
	binary = filepath.Join(b.TempDir(), filepath.Base(m.command))
	cmd := exec.CommandContext(
		ctx, "go", "-C", found.Dir, "build", "-buildvcs=false", "-o", binary, m.command,
	)
	// Disable workspaces and toolchain upgrades, because either would change the build.
	cmd.Env = append(os.Environ(), "GOWORK=off", "GOTOOLCHAIN=local")
	if out, err := cmd.CombinedOutput(); err != nil {
		b.Fatalf("failed to build %s: %v\n%s", m.path, err, out)
	}
	fmt.Printf("%s: %s\n", filepath.Base(m.command), m.version)
	return binary
}
