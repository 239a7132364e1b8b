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
		t.Errorf("DiskIoBytes after a write = %d, want more than %d", after, before)
	}

	// The CLI parses this error message.
	starting, err := New(memoryOptions(t, vfs.NewMem()))
	if err != nil {
		t.Fatal(err)
	}
	defer closeNode(t, starting)
	starting.diskIOBytes.Store(3 << 20)
	if err := starting.checkRunning(); !strings.Contains(
		err.Error(), "is starting, and has read or written 3 MiB") {
		t.Errorf("checkRunning() during startup = %q, want it to report 3 MiB of I/O", err)
	}
}
