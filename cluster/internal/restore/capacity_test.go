package restore

import (
	"errors"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/lib/memlimit"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

const mib = 1 << 20

func TestCheck(t *testing.T) {
	// This restore needs 292 MiB of memory and 300 + 210 + 96 MiB of disk space.
	restore := Size{Stream: 400 * mib, Records: 100 * mib, Ledger: 300 * mib}
	memory := func(id string, used int64) Resources {
		return Resources{ID: id, MemoryUsed: used * mib, MemoryLimit: 1024 * mib}
	}
	disk := func(id string, free int64) Resources {
		return Resources{ID: id, DiskKnown: true, DiskFree: free * mib, DiskFloor: 256 * mib}
	}

	for name, tt := range map[string]struct {
		members []Resources
		want    []string
	}{
		"nothing known":      {members: []Resources{{ID: "n1", MemoryUsed: 1 << 40}}},
		"just enough memory": {members: []Resources{memory("n1", 636)}},
		"just enough disk":   {members: []Resources{disk("n1", 862)}},
		"into the reserve": {[]Resources{memory("n1", 0), memory("n2", 637)}, []string{
			"Replica n2 needs about 292 MiB more memory, but uses 637 MiB of 1024 MiB",
			"keeps 96 MiB free", "raise its memory limit to 1256 MiB",
		}},
		"below the floor": {[]Resources{disk("n1", 861)}, []string{
			"Replica n1 needs about 606 MiB of disk space, but has 861 MiB free", "free 1 MiB",
		}},
		"several": {
			[]Resources{memory("n1", 900), disk("n2", 0)}, []string{"n1 needs", "n2 needs"},
		},
	} {
		err := CheckCapacity(restore, tt.members)
		if errors.Is(err, consent.ErrStorageFull) != (tt.want != nil) {
			t.Errorf("%s: CheckCapacity() = %v, want error: %t (ErrStorageFull)",
				name, err, tt.want != nil)
			continue
		}
		for _, text := range tt.want {
			if !strings.Contains(err.Error(), text) {
				t.Errorf("%s: CheckCapacity() = %q, want it to contain %q", name, err, text)
			}
		}
	}
}

// TestRemedySuffices verifies that the memory limit suggested in the error is sufficient.
func TestRemedySuffices(t *testing.T) {
	remedy := regexp.MustCompile(`limit to (\d+) MiB`)
	testrapid.Check(t, func(t *rapid.T) {
		size := rapid.Int64Range(1, 1<<38)
		restore := Size{Stream: size.Draw(t, "stream"), Records: size.Draw(t, "records")}
		member := Resources{MemoryUsed: size.Draw(t, "used"), MemoryLimit: size.Draw(t, "limit")}
		err := CheckCapacity(restore, []Resources{member})
		if err == nil {
			return
		}

		limit, err := strconv.ParseInt(remedy.FindStringSubmatch(err.Error())[1], 10, 64)
		if err != nil {
			t.Fatal(err)
		}
		member.MemoryLimit = limit * mib
		if err := CheckCapacity(restore, []Resources{member}); err != nil {
			t.Error(err)
		}
	})
}

// A backup of a replica at full capacity can be restored into an empty replica with the same memory
// limit.
func TestFullClusterFitsEmptyOne(t *testing.T) {
	const limit, idle, caches = 2048 * mib, 40 * mib, 100 * mib
	records := limit - memlimit.Reserve(limit) - idle - caches
	restore := Size{Stream: 4 * records, Records: records}
	members := []Resources{{MemoryUsed: idle, MemoryLimit: limit}}
	if err := CheckCapacity(restore, members); err != nil {
		t.Error(err)
	}
}

// TestMeter writes a stream whose first half is incompressible, using several chunk sizes.
func TestMeter(t *testing.T) {
	stream := make([]byte, 4*mib)
	if _, err := rand.NewChaCha8([32]byte{}).Read(stream[:2*mib]); err != nil {
		t.Fatal(err)
	}

	for _, size := range []int{1000, blockBytes, len(stream)} {
		var meter Meter
		for piece := range slices.Chunk(stream, size) {
			if _, err := meter.Write(piece); err != nil {
				t.Fatal(err)
			}
		}
		if got := meter.Ledger(); meter.Stream() != 4*mib || got < 2*mib || got > 5*mib/2 {
			t.Errorf("chunk size %d: Ledger() = %d, Stream() = %d, want 2 to 2.5 MiB and 4 MiB",
				size, got, meter.Stream())
		}
	}
}

func TestMergerNeedsAnotherLedger(t *testing.T) {
	merge := Size{Stream: 400 * mib, Ledger: 300 * mib, Merger: "n1"}
	var members []Resources
	for _, id := range []string{"n1", "n2"} {
		members = append(members, Resources{ID: id, DiskKnown: true, DiskFree: 606 * mib})
	}

	err := CheckCapacity(merge, members)
	if err == nil || !strings.Contains(err.Error(), "n1 needs about 906 MiB") ||
		strings.Contains(err.Error(), "n2") {
		t.Errorf("CheckCapacity() = %v, want only n1 to need 300 MiB more", err)
	}
}
