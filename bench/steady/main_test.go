package main

import (
	"errors"
	"io"
	"testing"

	"github.com/consentd/consentd/internal/store"
)

// TestIDsTurnOver fails if a rule change stops any kind of benchmark id from being deleted.
func TestIDsTurnOver(t *testing.T) {
	o := options{dir: t.TempDir(), ids: 300, days: 3}
	site, err := openPublisher(o)
	if err != nil {
		t.Fatal(err)
	}
	defer site.store.Close()

	const rounds = 4
	for range rounds * o.days {
		if err := site.runDay(t.Context()); err != nil {
			t.Fatal(err)
		}
	}

	// Ids with a withdrawal are retained one day longer.
	got := site.store.Stats()
	isSteady := o.ids < got.Subjects && got.Subjects < o.ids*11/10
	if !isSteady || got.Deleted != uint64(rounds*o.ids-got.Subjects) {
		t.Errorf("got %d remaining and %d deleted ids of %d, want just over %d remaining and the "+
			"rest deleted", got.Subjects, got.Deleted, rounds*o.ids, o.ids)
	}
}

func TestJudge(t *testing.T) {
	sized := func(records int, resident, disk uint64) size {
		return size{Stats: store.Stats{RecordBytes: records, DiskBytes: disk}, resident: resident}
	}
	for name, test := range map[string]struct {
		last size
		want error
	}{
		"at the limit": {sized(130, 130, 130), nil},
		"records":      {sized(131, 100, 100), errGrowth},
		"process":      {sized(100, 131, 100), errGrowth},
		"disk":         {sized(100, 100, 131), errGrowth},
	} {
		if err := judge(io.Discard, sized(100, 100, 100), test.last); !errors.Is(err, test.want) {
			t.Errorf("%s: judge = %v, want %v", name, err, test.want)
		}
	}
}
