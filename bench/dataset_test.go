package bench

import (
	"crypto/sha256"
	"fmt"
	"math"
	"testing"

	"github.com/consentd/consentd/bench/internal/bid"
)

func TestDatasetAllowsItsShare(t *testing.T) {
	for _, share := range []float64{0, 0.1, 0.5, 1} {
		d := newDataset(&Options{Subjects: 100_000, Allowed: share, Seed: 3})
		allowed := 0
		for n := range d.subjects {
			if d.allows(n) {
				allowed++
			}
		}
		if got := float64(allowed) / 100_000; math.Abs(got-share) > 0.01 {
			t.Errorf("allowed fraction = %.3f, want %.1f", got, share)
		}
	}
}

func TestSubjectsAreDistinct(t *testing.T) {
	var d dataset
	for n, want := range map[uint64]string{
		0: "subject-0000000000", 7: "subject-0000000007", 1234567: "subject-0001234567",
		12345678901: "subject-12345678901",
	} {
		if got := d.subject(n); got != want {
			t.Errorf("subject(%d) = %q, want %q", n, got, want)
		}
	}
	marks := map[string]bool{}
	for _, o := range []Options{
		{Subjects: 10}, {Subjects: 11}, {Subjects: 10, Seed: 1}, {Subjects: 10, Allowed: 0.5},
	} {
		marks[newDataset(&o).marker()] = true
	}
	if len(marks) != 4 {
		t.Errorf("dataset markers = %v, want 4 distinct values", marks)
	}
}

// The first ranks of a Zipf distribution have the expected frequency.
func TestKeyPickerFollowsZipf(t *testing.T) {
	const n, draws, skew = 10_000, 200_000, 0.99
	d := newKeyPicker(&Options{Subjects: n, Skew: skew, Seed: 1})
	var came [100]float64
	for i := range uint64(draws) {
		if rank := d.zipf.rank(float64(mix64(i)>>11) / (1 << 53)); rank < uint64(len(came)) {
			came[rank]++
		}
	}
	var got, want float64
	for rank := range came {
		got += came[rank] / draws
		want += math.Pow(float64(rank+1), -skew) / d.zipf.zeta
	}
	if math.Abs(got-want) > 0.02 {
		t.Errorf("probability of the top %d of %d ranks = %.3f, want %.3f", len(came), n, got, want)
	}
}

func TestKeyPickerStaysInRange(t *testing.T) {
	for _, subjects := range []int{1, 2, 3, 1000} {
		for _, skew := range []float64{0, 0.5, 0.99} {
			t.Run(fmt.Sprint(subjects, skew), func(t *testing.T) {
				d := newKeyPicker(&Options{Subjects: subjects, Skew: skew})
				for i := range uint64(10_000) {
					if got := d.pick(i); got >= uint64(subjects) || got != d.pick(i) {
						t.Fatalf("pick(%d) = %d, want a deterministic value below %d",
							i, got, subjects)
					}
				}
			})
		}
	}
}

// Visitor ids must be unique even though every run restarts at request 0, and every invocation
// creates a new load generator.
func TestNewVisitorsNeverRepeat(t *testing.T) {
	const loads, runs, requests = 2, 2, 10_000
	for _, share := range []float64{0, 0.8, 1} {
		o := &Options{Subjects: 100, Allowed: 1, Skew: 0.5, NewVisitors: share}
		denied := map[string]bool{}
		for runID := range uint64(loads) {
			l := &load{data: newDataset(o), keys: newKeyPicker(o), runID: runID}
			for i := range uint64(runs * requests) {
				n := l.keys.pick(i % requests)
				if l.data.allows(n) {
					continue
				}
				id := l.subject(n)
				if denied[id] {
					t.Fatalf("visitor id %s was generated twice, want unique ids", id)
				}
				denied[id] = true
			}
		}

		got := float64(len(denied)) / (loads * runs * requests)
		if math.Abs(got-share) > 0.01 {
			t.Errorf("share of new visitors = %.3f, want %.1f", got, share)
		}
	}
}

// A changed policy would lock bench out of the tenants that earlier releases have written.
func TestPoliciesNeverChange(t *testing.T) {
	for document, want := range map[string]string{
		policy: "479a4d1c955f56d7", bid.Policy(policy): "ea85bdc2efc30a8c",
	} {
		if got := fmt.Sprintf("%.8x", sha256.Sum256([]byte(document))); got != want {
			t.Errorf("hash of the policy with %d bytes = %s, want %s", len(document), got, want)
		}
	}
}
