package store

import (
	"fmt"
	"slices"
	"testing"

	"github.com/consentd/consentd/consent"
	"pgregory.net/rapid"
)

// TestErasedForms erases forms one after the other, and compares the record with one to which all
// of them are added each time. The two may differ if a form gets an earlier time after others were
// forgotten, so only the first 64 are drawn with replacement.
func TestErasedForms(t *testing.T) {
	s := openStore(t, Options{})
	f := newFeeder(t, s)
	f.mustPutPolicy(shopPolicy(t, 1), "")
	f.apply(f.command(nthKey(1), granted(0, "newsletter/email")))
	st := s.state.Load()
	rapid.Check(t, func(t *rapid.T) {
		e := newEntryTxn(st, f.index()+1, EntryTimes{Stamp: f.stamp + 1, Now: f.stamp + 1}, true, 0)
		e.rules = consent.NewestRules
		subject := e.subject(nthKey(1))
		want := subject.record
		in := consent.FoldContext{
			Index: e.index, Rules: e.rules, ErasedForms: e.erasedForms(nthKey(1), subject),
		}
		for i := range rapid.IntRange(65, 160).Draw(t, "forms") {
			lost := granted(consent.Time(rapid.IntRange(1, 500).Draw(t, "at")), "newsletter/email")
			lost.Evidence.Reference = fmt.Sprint("form-", i)
			if i < 64 {
				lost.Evidence.Reference = fmt.Sprint("form-", rapid.IntRange(0, 63).Draw(t, "form"))
			}
			known := in.ErasedForms()
			keepSubmissionHashes(e, nthKey(1), subject, &lost, e.now)
			if !slices.Equal(in.ErasedForms(), known) {
				want = want.WithErasedForms(in)
			}
			if !slices.Equal(subject.record, want) {
				t.Fatalf("%x, want %x", []uint64(subject.record), []uint64(want))
			}
		}
	})
}
