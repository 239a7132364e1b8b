package store

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"io"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/google/go-cmp/cmp"
)

func TestInspect(t *testing.T) {
	t.Parallel()
	from, stream := restoreSource(t)
	got, err := Inspect(bytes.NewReader(stream))
	if err != nil {
		t.Fatal(err)
	}
	events := 0
	for i := range uint64(60) {
		events += len(history(t, from.store, nthKey(i)))
	}
	want := Contents{
		Index: from.index(), Epoch: 5, KeyCheck: [16]byte{1}, Keyed: true, Stamp: from.stamp,
		Tenants: []TenantContents{{Name: testTenant}}, Subjects: from.store.Stats().Subjects,
		Events: events, Rules: version.NewestFold,
	}
	from.store.state.Load().memory.Each(func(_ Key, words []uint64) bool {
		want.RecordBytes += recordOverheadBytes + 8*int64(len(words))
		return true
	})
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("Inspect() mismatch (-want +got):\n%s", diff)
	}
	check := NewSnapshotVerifier()
	if _, err := check.Write(stream); err != nil || check.Err() != nil {
		t.Errorf("verifying a valid snapshot: Write() = %v, Err() = %v, want no errors",
			err, check.Err())
	}
}

// streamOf returns a snapshot stream that contains the given key-value pairs.
func streamOf(tb testing.TB, pairs ...[2]string) []byte {
	tb.Helper()
	var stream bytes.Buffer
	sum := sha256.New()
	out := &snapshotWriter{to: bufio.NewWriter(io.MultiWriter(&stream, sum))}
	out.write([]byte(snapshotMagic))
	for _, pair := range pairs {
		out.writeBytes([]byte(pair[0]))
		out.writeBytes([]byte(pair[1]))
	}
	out.writeBytes(nil)
	out.write(binary.LittleEndian.AppendUint64(nil, uint64(len(pairs))))
	if err := out.to.Flush(); err != nil || out.err != nil {
		tb.Fatalf("failed to write the snapshot: flush error %v, write error %v", err, out.err)
	}
	return sum.Sum(stream.Bytes())
}

// TestUnreadableStreamIsRefused checks that all replicas reject an invalid stream with the same
// error and keep running, even if the sender verified the stream.
func TestUnreadableStreamIsRefused(t *testing.T) {
	t.Parallel()
	_, whole := restoreSource(t)
	altered := bytes.Clone(whole)
	altered[len(altered)/2] ^= 1
	another := append(
		[]byte(snapshotTitle+"3\n"), whole[len(snapshotMagic):len(whole)-sha256.Size]...,
	)
	sum := sha256.Sum256(another)
	late := meta{stamp: event.MaxTime}
	ahead := meta{horizon: 1 << 60}
	for name, stream := range map[string][]byte{
		"no stream":         []byte("garbage"),
		"another version's": append(another, sum[:]...),
		"cut short":         whole[:len(whole)/2],
		"altered":           altered,
		"going on":          append(bytes.Clone(whole), 0),
		"keys out of order": streamOf(t, [2]string{"z"}, [2]string{"a"}),
		"an unknown key":    streamOf(t, [2]string{"\xff"}),
		"an unreadable record": streamOf(t, [2]string{
			string(recordKey(nil, nthKey(1))), "no record",
		}),
		"a policy with a short key": streamOf(t, [2]string{string(policyKey(1, 1)[:6])}),
		"a request with a short key": streamOf(t, [2]string{string([]byte{prefixRequest, 1}),
			string(appendOutcome(nil, &outcome{}))}),
		"a stamp that is too high": streamOf(t, [2]string{
			string([]byte{prefixMeta}), string(late.encode()),
		}),
		"a horizon that is too high": streamOf(t, [2]string{
			string([]byte{prefixMeta}), string(ahead.encode()),
		}),
	} {
		t.Run(name, func(t *testing.T) {
			f := restoreTarget(t, Options{})
			f.sendStream(stream, 2)
			err := f.restoreStep(RestoreCommand{Step: RestoreFinish})
			if !errors.Is(err, ErrSnapshot) || !errors.Is(err, consent.ErrBackup) {
				t.Fatalf("RestoreFinish error = %v, want %v", err, ErrSnapshot)
			}
			other := f.replay(f.index() - 1)
			results, applying := other.Apply(f.index(), f.log[f.index()-1])
			if applying != nil || results[0].Err.Error() != err.Error() {
				t.Errorf("Apply() on a second replica = %v, %v, want a result with error %v",
					results, applying, err)
			}
			checkEffects(t, f.write(nthKey(2), granted(0, "newsletter/email")), event.Applied)
			if f.record(nthKey(1)) == nil || f.store.Restoring() {
				t.Error("rejected restore lost the old state or is still in progress")
			}
		})
	}
}

// TestBackupNeedsItsEventsRules checks that the rules version required by a backup is high enough
// for its events.
func TestBackupNeedsItsEventsRules(t *testing.T) {
	t.Parallel()
	mistaken := eventAt(event.Withdrawn, firstStamp)
	for _, tt := range []struct {
		write event.Event
		want  version.Rules
	}{
		{mistaken, version.UnversionedRules},
		{retractionOf(firstStamp, mistaken), version.RetractionRules},
	} {
		i, err := newInspector(rules.KnownRules())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(i.ledger.release)

		stored := storedEvent{eventPosition: eventPosition{at: firstStamp}, event: &tt.write}
		err = i.add(eventKey(nil, nthKey(1), stored.eventPosition), appendEventValue(nil, &stored))
		held := i.contents
		if err != nil || held.Rules != tt.want {
			t.Errorf("inspecting a %s event: got rules %d, %v, want %d",
				tt.write.Kind, held.Rules, err, tt.want)
		}
	}
}

// TestEmptyValuesAreRefused restores a stream with one empty value. For every value type that
// starts with a format version, the restore must report corruption instead of crashing.
func TestEmptyValuesAreRefused(t *testing.T) {
	t.Parallel()
	if _, err := decodeMeta([]byte{}); !errors.Is(err, errLedger) {
		t.Errorf("decodeMeta(empty) = %v, want %v", err, errLedger)
	}

	// The first pair gives the reader a buffer, so the empty value isn't nil.
	first := [2]string{
		string(dueKey(firstStamp, eventKey(nil, nthKey(1), eventPosition{}))), "x",
	}
	for name, key := range map[string][]byte{
		"event":    eventKey(nil, nthKey(1), eventPosition{}),
		"import":   importKey(1),
		"metadata": {prefixMeta},
		"links":    linksKey(nil, nthKey(1)),
		"policy":   policyKey(1, 1),
		"outcome":  requestKey(nil, requestID(firstStamp, 1)),
		"record":   recordKey(nil, nthKey(1)),
	} {
		t.Run(name, func(t *testing.T) {
			f := restoreTarget(t, Options{})
			f.sendStream(streamOf(t, first, [2]string{string(key)}), 2)
			err := f.restoreStep(RestoreCommand{Step: RestoreFinish})
			if !errors.Is(err, ErrSnapshot) {
				t.Errorf("RestoreFinish error = %v, want %v", err, ErrSnapshot)
			}
		})
	}
}
