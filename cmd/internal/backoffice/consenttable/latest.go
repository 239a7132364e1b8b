package consenttable

import (
	"cmp"
	"context"
	"hash/maphash"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// Latest is a person's latest answer about one permission.
type Latest struct {
	Place
	Answer      Answer
	At, Expires consent.Time // zero for none
	IsUndated   bool         // At is only an upper bound for the time of a yes
}

// HasEnded reports whether the answer is a consent whose end in the table has passed.
func (l *Latest) HasEnded(now consent.Time) bool { return l.Expires != 0 && l.Expires <= now }

// replaces reports whether l is later than other. At the same time, the stricter answer wins.
func (l *Latest) replaces(other *Latest) bool {
	return cmp.Or(
		cmp.Compare(l.At, other.At),
		cmp.Compare(l.Answer, other.Answer),
		cmp.Compare(cmp.Or(other.Expires, event.MaxTime), cmp.Or(l.Expires, event.MaxTime)),
	) > 0
}

// partitionAnswers is the average number of answers that EachLatest holds in memory.
const partitionAnswers = 100_000

// EachLatest passes each person's latest answer about each permission to visit, in batches and in
// no particular order. It partitions the rows by id in a temporary file, and loads one partition at
// a time.
func (t *Table) EachLatest(
	ctx context.Context, visit func(*policy.Permission, []Latest) error,
) error {
	return t.eachPartition(ctx, func(partition *queue) error {
		batches, err := t.latestIn(partition)
		if err != nil {
			return err
		}

		// No check can ask for a retired permission.
		for permission, batch := range batches[:len(t.policy.Declared())] {
			if len(batch) == 0 {
				continue
			}
			if err := visit(&t.policy.Permissions[permission], batch); err != nil {
				return err
			}
		}
		return nil
	})
}

// EachConsenting calls visit for each id that has a consent, in no particular order. It passes all
// events of that id, with the opt-outs first, as in an import. It needs memory and a temporary file
// like EachLatest.
func (t *Table) EachConsenting(
	ctx context.Context, visit func(id string, events []*consentv1.Event) error,
) error {
	return t.eachPartition(ctx, func(partition *queue) error {
		byID := map[string][]choice{}
		for c, err := range partition.all() {
			if err != nil {
				return err
			}
			kept := *c
			kept.permissions = slices.Clone(c.permissions)
			byID[c.id] = append(byID[c.id], kept)
		}

		for id, choices := range byID {
			if !slices.ContainsFunc(choices, func(c choice) bool { return c.answer == Yes }) {
				continue
			}

			var events []*consentv1.Event
			for _, answer := range [...]Answer{No, Yes} {
				for i := range choices {
					if choices[i].answer == answer {
						events = append(events, t.importRow(&choices[i]).GetEvents()...)
					}
				}
			}
			if err := visit(id, events); err != nil {
				return err
			}
		}
		return nil
	})
}

// eachPartition partitions the choices by id in a temporary file, and visits each partition.
func (t *Table) eachPartition(ctx context.Context, visit func(*queue) error) error {
	answers := 0
	for _, counts := range t.Permissions {
		answers += counts.Consents + counts.OptOuts + counts.Unanswered
	}

	var spool textfile.Spool
	defer spool.Close() //nolint:errcheck // best-effort removal of a temporary file
	partitions := newQueues(&spool, 1+answers/partitionAnswers)
	if err := t.partition(ctx, partitions); err != nil {
		return err
	}

	for i := range partitions {
		if err := cmp.Or(visit(&partitions[i]), ctx.Err()); err != nil {
			return err
		}
	}
	return nil
}

// partition copies the choices, such that all spellings of an id end up in the same queue.
func (t *Table) partition(ctx context.Context, partitions []queue) error {
	seed := maphash.MakeSeed()
	for _, q := range t.queues {
		for c, err := range q.all() {
			if err := cmp.Or(err, ctx.Err()); err != nil {
				return err
			}

			c.id, _ = subjectid.Normalize(c.id, t.policy.KeepCase) // parseID has validated it
			index := maphash.String(seed, c.id) % uint64(len(partitions))
			if err := partitions[index].add(c); err != nil {
				return err
			}
		}
	}
	return nil
}

// latestIn returns the latest answers in a partition, indexed by permission.
func (t *Table) latestIn(partition *queue) ([][]Latest, error) {
	type key struct {
		id         string
		permission int
	}
	positions := map[key]int{}
	batches := make([][]Latest, len(t.policy.Permissions))

	for c, err := range partition.all() {
		if err != nil {
			return nil, err
		}
		next := Latest{Place: t.placeOf(c), Answer: c.answer, Expires: c.expires}
		if c.answer != None {
			next.At = consent.TimeOf(c.at)
			next.IsUndated = c.isUndated
		}

		for _, permission := range c.permissions {
			batch := batches[permission]
			switch at, isKnown := positions[key{c.id, permission}]; {
			case !isKnown:
				positions[key{c.id, permission}] = len(batch)
				batches[permission] = append(batch, next)
			case next.replaces(&batch[at]):
				batch[at] = next
			}
		}
	}
	return batches, nil
}
