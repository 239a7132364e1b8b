package randomlog

import (
	"bytes"
	"encoding/gob"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/retention"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/store"
	"github.com/consentd/consentd/internal/test/released"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/google/go-cmp/cmp"
)

// sparsePolicy leaves out every key whose default a release may read differently. The purposes with
// dormant_after and forget_after make that reading visible in the stored state.
const sparsePolicy = `tcf: {vendor: 755, consent: [1]}
age_of_consent: {default: 13, by_country: {DE: 16}}
purposes:
  tips: {bases: [consent], dormant_after: 2d, double_opt_in: true}
  polls: {bases: [consent], dormant_after: 2d, proof_required: false}
  profile: {bases: [consent, contract], necessary_for_contract: true, profiling_for_marketing: true}
  fraud: {bases: [legitimate_interest], assessment: A, notice_at_collection: true,
    channels: {web: }}
  survey: {bases: [consent], expires_after: 2d, forget_after: 2d, channels: {web: }}
  ads: {bases: [consent], profiling_for_marketing: true, tcf: [1],
    expires_after: 2d, forget_after: 2d}
`

// TestSameStateAsLastRelease applies the same random logs with this tree and with the last release.
// Decisions may differ between the two, but replicas that store different states would diverge
// during a rolling upgrade.
func TestSameStateAsLastRelease(t *testing.T) {
	testlong.Skip(t)
	sources, err := released.Sources(t.Context(), released.Last, t.TempDir())
	if errors.Is(err, released.ErrNoHistory) {
		t.Skip(err)
	}
	if err != nil {
		t.Fatal(err)
	}

	var logs [][][]byte
	var got []string
	for seed := range uint64(4) {
		entries, hash := applySparseLog(t, seed)
		logs = append(logs, entries)
		got = append(got, hash)
	}

	if diff := cmp.Diff(replayIn(t, sources, logs), got); diff != "" {
		t.Errorf("StateHash() by seed mismatch (-last release +got):\n%s", diff)
	}
}

// applySparseLog generates and applies a log. It returns the entries, and the final state's hash.
func applySparseLog(t *testing.T, seed uint64) (entries [][]byte, hash string) {
	t.Helper()
	s, err := openStore(nil)
	if err != nil {
		t.Fatal(err)
	}

	l := newGenerator(s, seed, version.OldestRules, 0)
	l.applyPolicy(sparsePolicy)
	for range 150 {
		l.writeUseAfterRandomSteps()
	}
	l.writeAndExpire()
	if s.Stats().Deleted == 0 {
		t.Error("Stats().Deleted = 0, want a log in which retention deletes ids")
	}
	l.Run(200)
	for range 60 {
		l.retractMany()
	}

	sum, err := s.StateHash()
	if err := errors.Join(err, l.err, s.Close()); err != nil {
		t.Fatal(err)
	}
	return l.entries, fmt.Sprintf("%x", sum)
}

// retractMany adds events to a history, and then retracts many of its events in one write. That
// write also has a few other events.
func (l *generator) retractMany() {
	key := l.key()
	for range 10 {
		l.apply(l.Write(l.newOrRepeated(key)))
	}

	events := make([]store.KeyedEvent, 20)
	for i := range events {
		events[i] = l.retraction(key)
		if l.oneIn(15) {
			events[i] = l.newOrRepeated(key)
		}
	}
	l.apply(l.Write(events...))
}

func eventFor(kind event.Kind, permissions ...string) event.Event {
	return event.Event{Kind: kind, Scope: event.Scope{Permissions: permissions}}
}

// provenConsent returns a consent with a reference of its own.
func (l *generator) provenConsent(permissions ...string) event.Event {
	e := eventFor(event.Granted, permissions...)
	e.Evidence = event.Evidence{
		Method: event.MethodWebForm, Source: "shop", Reference: fmt.Sprint("form-", l.stamp),
	}
	return e
}

// writeUseAfterRandomSteps writes random events for a new id, a day apart, and then a use. The
// stored use says whether its consent was dormant, and so reveals which consent applied.
func (l *generator) writeUseAfterRandomSteps() {
	all := []string{"polls", "profile", "tips"}
	proven := func(l *generator, id, other store.Key) {
		writeOf(l.provenConsent(all...))(l, id, other)
	}
	unproven := eventFor(event.Granted, all...)
	unproven.Evidence.Reference = "unproven"
	confirmed := func(l *generator, id, other store.Key) {
		given := l.provenConsent(all...)
		confirmation := eventFor(event.Confirmed, all...)
		confirmation.Evidence.Reference = oneOf(l, "", given.Evidence.Reference)
		writeOf(given)(l, id, other)
		writeOf(confirmation)(l, id, other)
	}

	var steps []storyStep
	if l.oneIn(8) {
		// The child's first consent is valid, and the second was given in an unknown country.
		born := event.Date{Year: uint16(l.stamp.Std().Year() - 15), Month: 1, Day: 1}
		child := event.Event{Kind: event.AttributesSet}
		child.Attributes.BirthDate = &born
		steps = append(steps, writeOf(child), proven, wait(3*day), writeTour)
	}
	for range 5 {
		//nolint:gocritic // a repeated step is drawn more often
		steps = append(steps, oneOf(l, proven, confirmed, confirmed, confirmed,
			writeOf(unproven), writeLink,
			writeOf(eventFor(oneOf(l, event.Withdrawn, event.Suppressed, event.Objected))),
			writeOf(event.Event{Kind: event.Objected, Objection: event.ObjectionMarketing}),
		), wait(day))
	}
	l.writeStory(append(steps, writeOf(eventFor(event.Used, all...)))...)
}

// writeTour moves a person through more countries than a record holds.
func writeTour(l *generator, id, other store.Key) {
	for i := range byte(70) {
		move := event.Event{Kind: event.AttributesSet}
		move.Attributes.Country = new(string([]byte{'M' + i/26, 'A' + i%26}))
		writeOf(move)(l, id, other)
	}
}

// writeAndExpire writes consents and opt-outs that retention may delete, waits until TC strings
// have expired, and then proposes to delete every id.
func (l *generator) writeAndExpire() {
	for range 20 {
		fromString := l.provenConsent("ads")
		fromString.Evidence.Method = event.MethodBanner
		fromString.Evidence.Source = "tcf/300"
		end := consent.TimeOf(l.stamp.Std().AddDate(0, 13, 0))
		fromString.Terms.ExpiresAt = end - oneOf[consent.Time](l, 0, 1)

		l.writeStory(writeOf(oneOf(l,
			fromString, l.provenConsent("survey/web"), eventFor(event.Refused, "survey/web"))))
	}

	tenant := l.Store.Head().Tenants[tenantName]
	step := retention.Command{
		Step: retention.Tick, Epoch: tenant.Epoch, Tenant: tenant.Number,
		Policy: tenant.Policy.Version,
	}
	for range 450 {
		l.stamp += day
		l.fail(l.apply(store.Command{Retention: &step}).Err)
	}

	step.Step = retention.DeleteExpired
	for n := range l.IDs {
		step.Subjects = append(step.Subjects, keyOf(n))
	}
	l.fail(l.apply(store.Command{Retention: &step}).Err)
}

// replayIn applies the logs with the store in a release's sources, and returns their hashes.
func replayIn(t *testing.T, sources string, logs [][][]byte) []string {
	t.Helper()
	if err := os.CopyFS(filepath.Join(sources, "replay"), os.DirFS("testdata")); err != nil {
		t.Fatal(err)
	}
	var input bytes.Buffer
	if err := gob.NewEncoder(&input).Encode(logs); err != nil {
		t.Fatal(err)
	}

	// With -trimpath, builds in different directories share the build cache.
	replay := exec.CommandContext(t.Context(),
		"go", "run", "-trimpath", "-buildvcs=false", "./replay")
	replay.Dir = sources
	replay.Env = append(os.Environ(), "GOWORK=off")
	replay.Stdin = &input
	replay.Stderr = t.Output()

	out, err := replay.Output()
	if err != nil {
		t.Fatal(err)
	}
	return strings.Fields(string(out))
}
