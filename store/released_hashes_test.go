package store_test

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/randomlog"
	"github.com/consentd/consentd/store"
	"github.com/google/go-cmp/cmp"
)

var releasedHashes = flag.String("released-hashes", "testdata/released",
	"directory with the hashes that testdata/released/record.sh has written")

// TestSameStateAsRelease applies random logs by the eighth rules. Each must lead to the state that
// release 3ba410aa reaches, or replicas would differ during a rolling upgrade.
func TestSameStateAsRelease(t *testing.T) {
	t.Parallel()
	starts := map[string][]byte{"empty": nil, "upgraded": store.LoadUpgradedSnapshot(t)}

	for name, snapshot := range starts {
		text, err := os.ReadFile(filepath.Join(*releasedHashes, "hashes-"+name+".txt"))
		if err != nil {
			t.Fatal(err)
		}

		for seed, want := range strings.Split(strings.TrimSpace(string(text)), "\n\n") {
			t.Run(fmt.Sprintf("%s/%d", name, seed), func(t *testing.T) {
				t.Parallel()
				got, err := randomlog.Hashes(consent.EighthRules, uint64(seed), snapshot)
				if err != nil {
					t.Fatal(err)
				}
				if diff := cmp.Diff(strings.Split(want, "\n"), got); diff != "" {
					t.Errorf("hashes (-released +got):\n%s", diff)
				}
			})
		}
	}
}

// TestSameStoriesAsRelease is TestSameStateAsRelease for stories that random logs rarely have, such
// as unlinks around an invalidation, and the long histories of regular customers.
func TestSameStoriesAsRelease(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile(filepath.Join(*releasedHashes, "hashes-stories.txt"))
	if err != nil {
		t.Fatal(err)
	}
	want := strings.Split(strings.TrimSpace(string(text)), "\n")

	got, err := randomlog.StoryHashes(consent.EighthRules)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("hashes (-released +got):\n%s", diff)
	}
}
