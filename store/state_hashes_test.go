package store_test

import (
	"flag"
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/randomlog"
	"github.com/consentd/consentd/internal/test/testlong"
)

var (
	recordHashes = flag.Bool("record-hashes", false, "write the file of -hashes")
	hashesFile   = flag.String("hashes", "testdata/hashes.txt", "file with the hashes of random logs")
	hashedLogs   = flag.Uint64("hashed-logs", 5, "number of random logs in that file")
)

// TestStateOfRandomLogs applies random logs by the newest rules, and compares the states with
// recorded ones. So a rewrite can't change what is stored without notice.
//
// After a correction of rules that no release has yet, record the states again with -record-hashes.
// To compare two commits closely, record a larger -hashed-logs with one, and test with the other.
func TestStateOfRandomLogs(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()

	var got []string
	for seed := range *hashedLogs {
		lines, err := randomlog.Hashes(consent.NewestRules, seed, nil)
		if err != nil {
			t.Fatalf("seed %d: %v", seed, err)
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
		t.Errorf("hashes (-recorded +got):\n%s", diff)
	}
}
