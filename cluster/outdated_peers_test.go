package cluster

import (
	"context"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// TestInterruptedFounderIsNotOutdated ends a founder's first start before Raft runs.
func TestInterruptedFounderIsNotOutdated(t *testing.T) {
	for name, fails := range map[string]bool{"called off": false, "start not written": true} {
		t.Run(name, func(t *testing.T) {
			disk := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
				if fails && op.Kind == errorfs.OpCreate && strings.Contains(op.Path, startsFile) {
					return errorfs.ErrInjected
				}
				return nil
			}))
			o := memoryOptions(t, disk)

			// A cluster of one is founded before Start looks at the context.
			ctx, cancel := context.WithCancel(t.Context())
			cancel()
			if _, err := Open(ctx, o); !isAny(err, context.Canceled, errorfs.ErrInjected) {
				t.Fatalf("the first start: %v", err)
			}

			n, err := New(o)
			if err != nil {
				t.Fatal(err)
			}
			defer closeNode(t, n)
			if n.ClusterID() == "" {
				t.Fatal("the founding hasn't begun")
			}
			if n.dir.isFromOutdatedRelease() {
				t.Error("the directory is taken for that of an outdated release")
			}
		})
	}
}
