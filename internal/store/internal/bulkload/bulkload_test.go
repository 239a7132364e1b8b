package bulkload

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"pgregory.net/rapid"

	"github.com/consentd/consentd/internal/test/testrapid"
)

// TestSorter checks Sorter against a map, with random run sizes.
func TestSorter(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		s := NewSorter(vfs.NewMem(), "sorter")
		s.runBytes = rapid.IntRange(1, 600).Draw(t, "run")

		values := map[string]string{}
		keys := rapid.SliceOfN(rapid.StringMatching("[a-c]{1,3}"), 0, 100).Draw(t, "keys")
		for i, key := range keys {
			values[key] = fmt.Sprint(i)[1:] // the first ten are empty
			if err := s.Add([]byte(key), []byte(values[key])); err != nil {
				t.Fatal(err)
			}
		}

		var got, want []string
		for _, key := range slices.Sorted(maps.Keys(values)) {
			want = append(want, key+"="+values[key])
		}
		err := s.Drain(func(key, value []byte) error {
			got = append(got, string(key)+"="+string(value))
			return nil
		})
		if err != nil || !slices.Equal(got, want) {
			t.Fatalf("Drain() = %v, %v, want %v", got, err, want)
		}
	})
}

// TestTables writes sections out of order, each of which needs several tables.
func TestTables(t *testing.T) {
	options := &pebble.Options{FS: vfs.NewMem()}
	db, err := pebble.Open("db", options)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()

	tables := NewTables(db, options, "")
	tables.tableBytes = 1
	const sections, pairs = "acb", 3
	var want []string
	for _, section := range sections {
		for i := range pairs {
			key := fmt.Sprintf("%c%d", section, i)
			want = append(want, key)
			if err := tables.Add([]byte(key), make([]byte, sizeCheckBytes)); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := tables.Ingest(t.Context()); err != nil {
		t.Fatal(err)
	}

	iter, err := db.NewIter(nil)
	if err != nil {
		t.Fatal(err)
	}
	defer iter.Close()
	var got []string
	for iter.First(); iter.Valid(); iter.Next() {
		got = append(got, string(iter.Key()))
	}

	slices.Sort(want)
	lowest := db.Metrics().Levels[len(options.Levels)-1].TablesCount
	if !slices.Equal(got, want) || int(lowest) != len(want) {
		t.Errorf("got keys %v in %d bottom-level tables, want %v in one table each",
			got, lowest, want)
	}
}
