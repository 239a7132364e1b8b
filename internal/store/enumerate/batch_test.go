package enumerate

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/store"
)

const batchSize = 2000

// batch applies many histories to one store, each for a separate person with separate ids. The
// histories have the same length and the same store-wide operations, and advance in lockstep, so
// they can share a single restore.
type batch struct {
	*topic
	replica   replica
	files     vfs.FS
	histories []history
	stories   []story
	requests  uint64

	permissions []*policy.Permission     // indexed like questions
	variants    map[string][]questionSet // decisions for each history, keyed by variant
}

// replay applies the histories to a new store. A nonempty variant selects an alternative way to
// apply them, for properties that compare it with the default.
func (s *search) replay(histories []history, variant string) *batch {
	b := &batch{
		topic: s.topic, histories: histories, replica: s.newReplica(),
		variants: map[string][]questionSet{},
		files:    vfs.NewMem(),
	}
	for _, h := range histories {
		told, _ := s.tell(make(story, 0, h.length+1), h)
		b.stories = append(b.stories, told)
	}

	b.replica.open(b.files, variant == "summaries")
	b.applySteps(variant)
	if variant == "replica" {
		b.replica.install(b.replica.snapshot())
	}

	must(s.t, b.bindPolicies())
	return b
}

func (b *batch) applySteps(variant string) {
	shape := b.stories[0]
	b.putPolicy(beginning-100*day, b.firstPolicy())

	var backup []byte
	for _, s := range shape {
		if shape.needsBackupBefore(s) {
			backup = b.replica.snapshot()
		}

		switch s.verb {
		case "restore":
			b.restore(s.arrived, backup)
		case "undo":
			b.undo(s.arrived, uint64(shape[s.target].importStart()))
		case "policy":
			b.putPolicy(s.arrived, s.words)
		case "snapshot":
			b.replica.install(b.replica.snapshot())
		case "restart":
			b.replica.close()
			b.replica.open(b.files, variant == "summaries")
		default:
			b.applyWrites(s.index, variant)
		}
	}

	if b.has("renamed") {
		b.putPolicy(b.timeAfter(len(shape)), 0)
	}
}

// firstPolicy returns the version of the policy that each history begins with.
func (t *topic) firstPolicy() word {
	if t.has("renamed") {
		return oldName
	}
	return 0
}

func (told story) needsBackupBefore(s *step) bool {
	return told.ever(func(r *step) bool { return r.is("restore") && r.target == s.index })
}

// applyWrites applies the step at index of each history, together with any earlier steps that are
// batched into the same write.
func (b *batch) applyWrites(index int, variant string) {
	now := b.timeOf(index)

	var commands []store.Command
	for person, told := range b.stories {
		if b.joinsNextWrite(told, index, variant) {
			continue
		}
		from := index
		for from > 0 && b.joinsNextWrite(told, from-1, variant) {
			from--
		}

		if w := b.write(person, told[:index+1], from); len(w.Events) > 0 {
			w.RequestID = b.requestID(now)
			commands = append(commands, store.Command{Write: &w})
		}
	}

	if slices.ContainsFunc(b.letters, func(l *letter) bool { return l.has(imported) }) {
		start := b.stories[0][index].importStart()
		b.replica.apply(start, store.Command{Import: &store.ImportCommand{Tenant: tenant}})
	}
	if len(commands) > 0 {
		b.replica.apply(now, commands...)
	}
}

// joinsNextWrite reports whether the step at index is batched into the same write as the next step.
func (t *topic) joinsNextWrite(told story, index int, variant string) bool {
	isLast := index == len(told)-1
	return !isLast && (t.has("instant") || variant == "together" && told[index].hasTime)
}

func (b *batch) putPolicy(now consent.Time, version word) {
	b.replica.apply(now, store.Command{Policy: &store.PolicyCommand{
		Tenant: tenant, RequestID: b.requestID(now),
		Document: []byte(b.policies[0].document(version)),
	}})
}

func (b *batch) restore(now consent.Time, backup []byte) {
	for i, c := range []store.RestoreCommand{
		{Piece: backup},
		{Step: store.RestoreVerify, Offset: uint64(len(backup)), Sum: sha256.Sum256(backup)},
		{Step: store.RestoreFinish},
	} {
		c.Epoch = uint64(now)
		c.Replace, c.KeepDenials = true, true
		b.replica.apply(now+consent.Time(i), store.Command{Restore: &c})
	}
}

func (b *batch) undo(now consent.Time, number uint64) {
	b.replica.apply(now, store.Command{Import: &store.ImportCommand{
		Tenant: tenant, Number: number, Subjects: b.replica.imported(number),
	}})
}

// requestID returns a new UUIDv7.
func (b *batch) requestID(at consent.Time) (id backend.RequestID) {
	b.requests++
	binary.BigEndian.PutUint64(id[:], uint64(at)<<16|7<<12)
	binary.BigEndian.PutUint64(id[8:], 2<<62|b.requests)
	return id
}

// key returns the pseudonym of an id. The key order matters, because a restore processes pseudonyms
// in sorted batches of a few hundred.
func (b *batch) key(person, id int) store.Key {
	if b.has("apart") {
		return store.Key{uint64(maxIDs - id), uint64(person)}
	}
	return store.Key{uint64(person + 1), uint64(id)}
}

// bindPolicies binds the policy of each check as if it were the tenant's next policy version.
func (b *batch) bindPolicies() error {
	current := b.replica.tenant()
	for _, q := range b.questions {
		parsed, err := rules.ParsePolicy([]byte(q.document(0)))
		if err != nil {
			return err
		}
		bound, _, err := parsed.Replacing(current.Policy).Bind(current.Policy.Version+1, current.Names)
		if err != nil {
			return err
		}
		b.permissions = append(b.permissions, bound.Permission(q.permission()))
	}
	return nil
}

// records holds the record for each of a person's ids.
type records [maxIDs]rules.Record

func (b *batch) stored(person int) (r records) {
	for id := range b.ids {
		r[id] = b.replica.record(b.key(person, id))
	}
	return r
}

// preview returns the records that the last step would produce, without writing anything. It
// returns false if the step has nothing to retract.
func (b *batch) preview(person int, told story) (records, bool) {
	last := told[len(told)-1]
	w := b.write(person, told, last.index)
	if len(w.Events) == 0 {
		return records{}, false
	}

	r := b.stored(person)
	changes := b.replica.preview(last.arrived, w).Records
	for id := range b.ids {
		if change, found := changes[b.key(person, id)]; found {
			r[id] = change.After
		}
	}
	return r, true
}

// asChecked returns the records that a check evaluates, with aliases merged if the "also" option is
// set.
func (b *batch) asChecked(r records) records {
	if b.has("also") {
		r[0], r[1] = b.replica.withAlias(r[0], r[1]), b.replica.withAlias(r[1], r[0])
	}
	return r
}

// decide evaluates one check at the time reached after the given number of steps.
func (b *batch) decide(r *records, question, steps int) consent.Decision {
	q := b.questions[question]
	now := b.timeAfter(steps)
	if q.yearsLater {
		now = yearsLater
	}
	return rules.Decide(b.permissions[question], r[q.id], rules.Question{SimilarGoods: true}, now)
}

// allowedBy returns the set of checks that r allows after the given number of steps.
func (b *batch) allowedBy(r records, steps int) (allowed questionSet) {
	for i := range b.questions {
		if b.decide(&r, i, steps).Allowed {
			allowed |= 1 << i
		}
	}
	return allowed
}

// answers returns the set of checks that the store allows for a person.
func (b *batch) answers(person int) questionSet {
	return b.allowedBy(b.asChecked(b.stored(person)), len(b.stories[person]))
}
