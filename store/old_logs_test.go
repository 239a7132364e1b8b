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
)

// oldLog is a random log of testTenant that a release applied by older rules. A restore precedes
// its middle. testdata/released/record.sh records these logs.
type oldLog struct {
	Keys        []Key    // of all ids; a few have no events
	Entries     [][]byte // the entry at index n is Entries[n-1]
	Middle, End oldState
}

// oldState is the state after an entry of an oldLog.
type oldState struct {
	Index    uint64
	Now      consent.Time // the time of the decisions
	Snapshot []byte       // before the refold
	Answers  []oldAnswers // after the last release's refold, in the order of the keys
}

// oldAnswers are the answers about one id.
type oldAnswers struct {
	Events    int                // with retained evidence
	Decisions []consent.Decision // in the order of the policy's permissions
}

// loadOldLog returns the log by one of the first to seventh rules. The log by the second rules
// has more than 300 records.
func loadOldLog(tb testing.TB, rules consent.Rules) *oldLog {
	tb.Helper()
	return loadRecorded[*oldLog](tb, fmt.Sprintf("rules-%d.gob.gz", rules-consent.FirstRules+1))
}

// LoadUpgradedSnapshot returns a snapshot of data by the first to seventh rules, which release
// 3ba410aa has refolded. Its records without facts still have old formats.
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

// answers returns a store's answers about all ids of the log.
func (l *oldLog) answers(tb testing.TB, s *Store, now consent.Time) (all []oldAnswers) {
	tb.Helper()
	permissions := s.Head().Tenants[testTenant].Policy.Permissions
	question := consent.Question{SimilarGoods: true}

	for _, key := range l.Keys {
		answers := oldAnswers{Events: len(history(tb, s, key))}
		record := s.Record(key, new(Buffer))
		for i := range permissions {
			decision := consent.Decide(&permissions[i], record, question, now)
			answers.Decisions = append(answers.Decisions, decision)
		}
		all = append(all, answers)
	}
	return all
}
