package store

import (
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
)

// A merge adds no consents without a start or end date. This file counts those that the cluster
// lacks, so that the operator knows whether to replay any.

// omittedEvents returns the events of sent[first:end] that aren't retracted and don't survive.
func omittedEvents(
	sent []event.Event, first, end int, survivors []rules.Survivor,
) (omitted []*event.Event) {
	survives := make([]bool, len(sent))
	for _, survivor := range survivors {
		survives[survivor.Of] = true
	}

	retractedBy := rules.Retractions(sent)
	for i := first; i < end; i++ {
		isRetracted := i < len(retractedBy) && retractedBy[i] >= 0
		if !isRetracted && !survives[i] {
			omitted = append(omitted, &sent[i])
		}
	}
	return omitted
}

// countMissingConsents returns how many of the source's omitted events are consents that the
// cluster lacks. A consent that an erasure covers isn't missing, because it must not be replayed.
func countMissingConsents(
	txn *entryTxn, subject Key, omitted []*event.Event, erasedAt consent.Time,
) uint64 {
	var known knownProofs
	var consents, confirmations uint64
	for _, ev := range omitted {
		if !hasProof(ev.Kind) || ev.IsDenial() || ev.OccurredAt <= erasedAt {
			continue
		}
		if known == nil {
			known = readKnownProofs(txn, subject)
		}

		switch {
		case known.has(ev):
		case ev.Kind == event.Confirmed:
			confirmations++
		default:
			consents++
		}
	}

	// A consent also needs a replay if only its double opt-in is missing. The pair counts once.
	return max(consents, confirmations)
}

func hasProof(kind event.Kind) bool {
	return kind == event.Granted || kind == event.Confirmed
}

// proof identifies a consent or a confirmation of one permission, and its replays. Event ids
// wouldn't do, because they include the time, and a replay may be sent without one.
type proof struct {
	kind                          event.Kind
	permission, source, reference string
}

func proofsOf(ev *event.Event) (proofs []proof) {
	for _, part := range ev.SplitByPermission() {
		proofs = append(proofs, proof{
			part.Kind, part.FirstPermission(), part.Evidence.Source, part.Evidence.Reference,
		})
	}
	return proofs
}

// knownProofs has the latest time of each proof in the cluster's history of a subject.
type knownProofs map[proof]consent.Time

func readKnownProofs(txn *entryTxn, subject Key) knownProofs {
	known := knownProofs{}
	txn.eachEventFrom(subject, 0, hasProof, func(stored storedEvent) error {
		for _, p := range proofsOf(stored.event) {
			known[p] = stored.at
		}
		return nil
	})
	return known
}

// has reports whether the cluster has an event or a replay of it. An event with its own time is new
// if it is later than all others with its proof.
func (k knownProofs) has(ev *event.Event) bool {
	return !slices.ContainsFunc(proofsOf(ev), func(p proof) bool {
		latest, found := k[p]
		return !found || (latest < ev.OccurredAt && !ev.MayBeReplay())
	})
}
