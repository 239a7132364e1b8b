package enumerate

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/store"
)

const batchSize = 2000

// batch is a store with many histories, each of a person with ids of their own. The histories have
// the same length and the same operations, and advance in step. So one restore serves them all.
type batch struct {
	*topic
	replica   replica
	files     vfs.FS
	histories []history
	stories   []story
	requests  uint64

	permissions []*consent.Permission    // for each question
	variants    map[string][]questionSet // by option, the answers for each history
}

// replay applies histories to a new store. The variant is empty, or the option of a promise that
// compares two ways to do that.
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

// applyWrites applies one step of each history, with the steps that have waited for it.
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

// joinsNextWrite reports whether a step is sent in one write with the step after it.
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
func (b *batch) requestID(at consent.Time) (id consent.RequestID) {
	b.requests++
	binary.BigEndian.PutUint64(id[:], uint64(at)<<16|7<<12)
	binary.BigEndian.PutUint64(id[8:], 2<<62|b.requests)
	return id
}

// key returns the pseudonym of an id. A restore takes pseudonyms in order, some hundreds at a time.
func (b *batch) key(person, id int) store.Key {
	if b.has("apart") {
		return store.Key{uint64(maxIDs - id), uint64(person)}
	}
	return store.Key{uint64(person + 1), uint64(id)}
}

// bindPolicies prepares the policy of each question as if it were the tenant's next one.
func (b *batch) bindPolicies() error {
	current := b.replica.tenant()
	for _, q := range b.questions {
		parsed, err := consent.ParsePolicy([]byte(q.document(0)))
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

// records has the record of each id of a person.
type records [maxIDs]consent.Record

func (b *batch) stored(person int) (r records) {
	for id := range b.ids {
		r[id] = b.replica.record(b.key(person, id))
	}
	return r
}

// preview returns the records after the last step of a story, and writes nothing. It fails if the
// step has nothing to retract.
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

// asChecked returns the records that checks decide by.
func (b *batch) asChecked(r records) records {
	if b.has("also") {
		r[0], r[1] = b.replica.withAlias(r[0], r[1]), b.replica.withAlias(r[1], r[0])
	}
	return r
}

// decide answers one question after a number of steps.
func (b *batch) decide(r *records, question, steps int) consent.Decision {
	q := b.questions[question]
	now := b.timeAfter(steps)
	if q.yearsLater {
		now = yearsLater
	}
	return consent.Decide(b.permissions[question], r[q.id], consent.Question{SimilarGoods: true}, now)
}

// allowedBy returns the questions that records allow after a number of steps.
func (b *batch) allowedBy(r records, steps int) (allowed questionSet) {
	for i := range b.questions {
		if b.decide(&r, i, steps).Allowed {
			allowed |= 1 << i
		}
	}
	return allowed
}

// answers returns the questions that the store allows for a person.
func (b *batch) answers(person int) questionSet {
	return b.allowedBy(b.asChecked(b.stored(person)), len(b.stories[person]))
}
