package client

import (
	"testing"

	"errors"

	"github.com/consentd/consentd/consent"
)

// TestSessionTokenNeverGoesBack checks that the session token doesn't regress when acknowledgements
// arrive out of order or after a restore.
func TestSessionTokenNeverGoesBack(t *testing.T) {
	at := func(epoch,
		index uint64) consent.Revision {
		return consent.Revision{Epoch: epoch, Index: index}
	}
	var w sessionToken
	for _, step := range []struct{ noted, want consent.Revision }{
		{at(1, 10), at(1, 10)},
		{at(1, 9), at(1, 10)},
		{at(2, 5), at(2, 5)},
		{at(1, 11), at(2, 5)},
		{at(2, 6), at(2, 6)},
	} {
		if w.update(step.noted, w.revision().Epoch); w.revision() != step.want {
			t.Fatalf("revision() after update(%+v) = %+v, want %+v",
				step.noted, w.revision(), step.want)
		}
	}
	w.forget(at(1, 11))
	if w.revision() != at(2, 6) {
		t.Errorf("revision() after forgetting a different epoch = %+v, want it unchanged",
			w.revision())
	}
	w.forget(at(2, 6))
	w.update(at(2, 7), 0)
	if w.revision() != (consent.Revision{}) {
		t.Errorf("revision() after an update from a forgotten epoch = %+v, want zero", w.revision())
	}
}

// TestSessionTokenWithTwoEpochs covers two writes that were in flight during a restore, so their
// order is unknown. The token uses the first acknowledged revision until a replica reports that its
// epoch has ended, and then switches to the other revision.
func TestSessionTokenWithTwoEpochs(t *testing.T) {
	at := func(epoch,
		index uint64) consent.Revision {
		return consent.Revision{Epoch: epoch, Index: index}
	}
	for name, tt := range map[string]struct{ over, want consent.Revision }{
		"late, from the previous epoch": {at(1, 10), at(2, 5)},
		"from the next epoch":           {at(2, 5), at(1, 11)},
	} {
		t.Run(name, func(t *testing.T) {
			var w sessionToken
			for _, r := range []consent.Revision{at(2, 5), at(1, 10), at(1, 11), at(1, 9)} {
				if w.update(r, 0); w.revision() != at(2, 5) {
					t.Fatalf("revision() after update(%+v) = %+v, want epoch 2, index 5",
						r, w.revision())
				}
			}
			if w.forget(tt.over); w.revision() != tt.want {
				t.Errorf("revision() after forget = %+v, want %+v", w.revision(), tt.want)
			}
			if w.update(tt.over, tt.want.Epoch); w.revision() != tt.want {
				t.Errorf("revision() after an update from a forgotten epoch = %+v, want %+v",
					w.revision(), tt.want)
			}
			if w.forget(tt.want); w.revision() != (consent.Revision{}) {
				t.Errorf("revision() after forgetting both epochs = %+v, want zero", w.revision())
			}
		})
	}
}

// TestSessionTokenAfterCandidate checks that a write that started after the token's current
// revision was known supersedes that revision, regardless of any pending candidate.
func TestSessionTokenAfterCandidate(t *testing.T) {
	at := func(epoch,
		index uint64) consent.Revision {
		return consent.Revision{Epoch: epoch, Index: index}
	}
	var w sessionToken
	w.update(at(2, 5), 0)
	w.update(at(3, 9), 0)
	if w.update(at(3, 8), 2); w.revision() != at(3, 9) {
		t.Errorf("revision() = %+v, want epoch 3, index 9", w.revision())
	}
	if w.forget(at(3, 9)); w.revision() != (consent.Revision{}) {
		t.Errorf("revision() after forget = %+v, want zero", w.revision())
	}
}

// TestSessionToken checks that the token requires the highest revision in the latest epoch.
func TestSessionToken(t *testing.T) {
	var w sessionToken
	for _, r := range []consent.Revision{
		{Epoch: 1, Index: 5}, {Epoch: 1, Index: 9}, {Epoch: 1, Index: 7},
	} {
		w.update(r, w.revision().Epoch)
	}
	if got, own := w.require(consent.Consistency{}); !own ||
		got.AtLeast != (consent.Revision{Epoch: 1, Index: 9}) {
		t.Errorf("require() = %v, %t, want at least epoch 1, index 9, and true", got, own)
	}
	w.forget(consent.Revision{Epoch: 2, Index: 9})
	w.update(consent.Revision{Epoch: 3, Index: 1}, 1)
	for _, tt := range []struct {
		asked, want consent.Consistency
		own         bool
	}{
		{
			consent.Consistency{},
			consent.Consistency{AtLeast: consent.Revision{Epoch: 3, Index: 1}}, true,
		},
		{consent.Consistency{Full: true}, consent.Consistency{Full: true}, false},
		{
			consent.Consistency{AtLeast: consent.Revision{Epoch: 3, Index: 4}},
			consent.Consistency{AtLeast: consent.Revision{Epoch: 3, Index: 4}}, false,
		},
		{
			consent.Consistency{AtLeast: consent.Revision{Epoch: 1, Index: 4}},
			consent.Consistency{AtLeast: consent.Revision{Epoch: 1, Index: 4}}, false,
		},
	} {
		if got, own := w.require(tt.asked); got != tt.want || own != tt.own {
			t.Errorf("require(%+v) = %+v, %t, want %+v, %t", tt.asked, got, own, tt.want, tt.own)
		}
	}
}

// TestForeignRevisions checks that the client drops a session revision from an obsolete epoch, but
// returns an error if the caller supplies such a revision.
func TestForeignRevisions(t *testing.T) {
	c := readOnlyFixture(t, 1).dial(t)
	foreign := consent.Revision{Epoch: 99, Index: 7}
	for epoch := range uint64(2) {
		c.session.update(consent.Revision{Epoch: foreign.Epoch + epoch, Index: foreign.Index}, 0)
		// Add a candidate revision from a second obsolete epoch.
		c.session.update(consent.Revision{Epoch: foreign.Epoch + 9 + epoch, Index: foreign.Index},
			0)
		if !c.Allowed(t.Context(), anna, newsletter) {
			t.Error("Allowed() with a session token from an obsolete epoch = false, want true")
		}
		if got := c.session.revision(); got != (consent.Revision{}) {
			t.Errorf("session revision = %v, want zero", got)
		}
	}
	q := Question{
		Subject: anna, Permission: newsletter, Consistency: consent.Consistency{AtLeast: foreign},
	}
	if _, err := c.Check(t.Context(), q); !errors.Is(err, consent.ErrEpoch) {
		t.Errorf("Check(revision from a different epoch) = %v, want ErrEpoch", err)
	}
}

// TestReadYourWrites checks that a client sees its own writes on every replica.
func TestReadYourWrites(t *testing.T) {
	r := newFixture(t, 3)
	for name, c := range map[string]*Client{
		"stream": r.dial(t), "unary": r.dial(t, WithUnaryCalls()),
	} {
		t.Run(name, func(t *testing.T) {
			for range 20 {
				written, err := c.Write(t.Context(), withdrawal(anna))
				if err != nil {
					t.Fatal(err)
				}
				at, err := consent.ParseRevision(written.GetRevision())
				if err != nil {
					t.Fatal(err)
				}
				answer, err := c.Check(t.Context(), Question{Subject: anna, Permission: newsletter})
				if err != nil || answer.Allowed || !includes(answer.Revision, at) {
					t.Fatalf("Check() after a withdrawal = %+v, %v, want DENY at revision %v "+
						"or later", answer, err, at)
				}
			}
		})
	}
}
