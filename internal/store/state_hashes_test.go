package store_test

import (
	"flag"
	"os"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/test/randomlog"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/google/go-cmp/cmp"
)

var (
	recordHashes = flag.Bool("record-hashes", false, "write the file of -hashes")
	hashesFile   = flag.String("hashes", "testdata/hashes.txt", "file with the hashes of random logs")
	hashedLogs   = flag.Uint64("hashed-logs", 5, "number of random logs in that file")
)

// TestStateOfRandomLogs applies random logs under the newest rules, and compares the states with
// golden hashes. This catches refactorings that change the stored data.
//
// After changing unreleased rules, regenerate the hashes with -record-hashes. To compare two
// commits thoroughly, record with a larger -hashed-logs on one commit, and test on the other.
func TestStateOfRandomLogs(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()

	var got []string
	for seed := range *hashedLogs {
		lines, err := randomlog.Hashes(version.NewestRules, seed, nil)
		if err != nil {
			t.Fatalf("Hashes(seed %d): %v", seed, err)
		}
		got = append(got, lines...)
	}

	if *recordHashes {
		if err := os.WriteFile(*hashesFile, []byte(strings.Join(got, "\n")+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	recorded, err := os.ReadFile(*hashesFile)
	if err != nil {
		t.Fatal(err)
	}
	want := strings.Split(strings.TrimSpace(string(recorded)), "\n")
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("Hashes() mismatch (-recorded +got):\n%s", diff)
	}
}
