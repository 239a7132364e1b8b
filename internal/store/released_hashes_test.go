package store_test

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/store"
	"github.com/consentd/consentd/internal/test/randomlog"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrace"
	"github.com/google/go-cmp/cmp"
)

var releasedHashes = flag.String("released-hashes", "testdata/released",
	"directory with the hashes that testdata/released/record.sh has written")

// eachRecording runs test with the named golden hash file of each released rules version that is
// still supported.
func eachRecording(t *testing.T, name string, test func(*testing.T, version.Rules, string)) {
	t.Helper()
	for rules := version.OldestFold; rules <= version.OldestRules; rules++ {
		file := fmt.Sprintf("hashes-%d-%s.txt", rules+1, name)
		t.Run(file, func(t *testing.T) {
			t.Parallel()
			text, err := os.ReadFile(filepath.Join(*releasedHashes, file))
			if err != nil {
				t.Fatal(err)
			}
			test(t, rules, strings.TrimSpace(string(text)))
		})
	}
}

// TestSameStateAsRelease applies random logs. Each log must produce the same state as in the
// release with the same rules version, or replicas would diverge after an upgrade.
func TestSameStateAsRelease(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	starts := map[string][]byte{"empty": nil, "upgraded": store.LoadUpgradedSnapshot(t)}

	for name, snapshot := range starts {
		eachRecording(t, name, func(t *testing.T, rules version.Rules, hashes string) {
			t.Helper()
			hashesBySeed := strings.Split(hashes, "\n\n")
			if !testlong.Full() {
				hashesBySeed = hashesBySeed[:1]
			}

			for seed, want := range hashesBySeed {
				got, err := randomlog.Hashes(rules, uint64(seed), snapshot)
				if err != nil {
					t.Fatal(err)
				}
				if diff := cmp.Diff(strings.Split(want, "\n"), got); diff != "" {
					t.Errorf("Hashes(seed %d) mismatch (-released +got):\n%s", seed, diff)
				}
			}
		})
	}
}

// TestSameStoriesAsRelease is like TestSameStateAsRelease, but covers scenarios that random logs
// rarely produce, such as unlinks around an invalidation and very long histories.
func TestSameStoriesAsRelease(t *testing.T) {
	testrace.Skip(t)
	testlong.Skip(t)
	t.Parallel()
	eachRecording(t, "stories", func(t *testing.T, rules version.Rules, want string) {
		t.Helper()
		got, err := randomlog.StoryHashes(rules)
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(strings.Split(want, "\n"), got); diff != "" {
			t.Errorf("StoryHashes() mismatch (-released +got):\n%s", diff)
		}
	})
}
