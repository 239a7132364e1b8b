package store

import (
	"bytes"
	"compress/gzip"
	"encoding/gob"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/version"
)

// oldLog is a random log for testTenant, applied by a release under older rules. Its first half
// includes a restore. testdata/released/record.sh generates these logs.
type oldLog struct {
	Keys        []Key    // all ids, including a few without events
	Entries     [][]byte // the entry at index n is Entries[n-1]
	Middle, End oldState
}

// oldState is the recorded state at one index of an oldLog.
type oldState struct {
	Index    uint64
	Now      consent.Time // the time of the decisions
	Snapshot []byte       // taken before the refold
	Answers  []oldAnswers // in key order, after the last release's refold
}

// oldAnswers holds the event count and decisions for one id.
type oldAnswers struct {
	Events    int                // includes retained evidence
	Decisions []consent.Decision // in the order of the policy's permissions
}

// interruptedRefold is the end of an oldLog, after the next release has begun to refold it.
type interruptedRefold struct {
	Snapshot []byte // a third of its records are refolded
	Entry    []byte // the next log entry, which refolds another third
}

// loadOldLog returns the recorded log for a rules version from UnversionedRules to VerbatimRules.
// The log for RetractionRules has more than 300 records.
func loadOldLog(tb testing.TB, rulesVersion version.Rules) *oldLog {
	tb.Helper()
	name := fmt.Sprintf("rules-%d.gob.gz", rulesVersion-version.UnversionedRules+1)
	return loadRecorded[*oldLog](tb, name)
}

// LoadUpgradedSnapshot returns a snapshot of data written under rules versions 1 to 7 and refolded
// by release 3ba410aa. Its empty records still use old formats.
func LoadUpgradedSnapshot(tb testing.TB) []byte {
	tb.Helper()
	return loadRecorded[[]byte](tb, "upgraded.gob.gz")
}

func loadRecorded[T any](tb testing.TB, name string) (value T) {
	tb.Helper()
	file, err := os.ReadFile(filepath.Join("testdata", "released", name))
	if err != nil {
		tb.Fatal(err)
	}

	stream, err := gzip.NewReader(bytes.NewReader(file))
	if err != nil {
		tb.Fatal(err)
	}
	if err := gob.NewDecoder(stream).Decode(&value); err != nil {
		tb.Fatal(err)
	}
	return value
}

// answers returns the event counts and decisions in s for every id in the log.
func (l *oldLog) answers(tb testing.TB, s *Store, now consent.Time) (all []oldAnswers) {
	tb.Helper()
	permissions := s.Head().Tenants[testTenant].Policy.Permissions
	question := rules.Question{SimilarGoods: true}

	for _, key := range l.Keys {
		answers := oldAnswers{Events: len(history(tb, s, key))}
		record := s.Record(key, new(Buffer))
		for i := range permissions {
			// The recorded answers predate the doubts that checks now have about a record.
			p := permissions[i]
			p.TrustsRecord = true
			decision := rules.Decide(&p, record, question, now)
			answers.Decisions = append(answers.Decisions, decision)
		}
		all = append(all, answers)
	}
	return all
}
