package cluster

import (
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestDiskIOIsReported(t *testing.T) {
	t.Parallel()
	n := openNode(t, memoryOptions(t, vfs.NewMem()))
	reported := func() uint64 {
		status, err := n.Status(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return status.GetMembers()[0].GetDiskIoBytes()
	}

	before := reported()
	mustWrite(t, n, withdrawal(t, "anna"))
	if after := reported(); after <= before {
		t.Errorf("%d bytes before a write, and %d after it", before, after)
	}

	// The command line parses this text.
	starting, err := New(memoryOptions(t, vfs.NewMem()))
	if err != nil {
		t.Fatal(err)
	}
	defer closeNode(t, starting)
	starting.diskIOBytes.Store(3 << 20)
	if err := starting.checkRunning(); !strings.Contains(
		err.Error(), "is starting, and has read or written 3 MiB") {
		t.Errorf("a starting replica says %q", err)
	}
}
