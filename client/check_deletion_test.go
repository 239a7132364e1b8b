package client

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/consentd/consentd/internal/test/testrapid"
)

func TestDeletionCovers(t *testing.T) {
	march := time.Date(2025, 3, 3, 0, 0, 0, 0, time.UTC)
	for _, tt := range []struct {
		deletion  Deletion
		createdAt time.Time
		want      bool
	}{
		{Deletion{}, time.Time{}, false},
		{Deletion{}, march, false},
		{Deletion{All: true}, march, true},
		{Deletion{UpTo: march}, time.Time{}, true},
		{Deletion{UpTo: march}, march, true},
		{Deletion{UpTo: march}, march.Add(time.Millisecond), false},
	} {
		if got := tt.deletion.Covers(tt.createdAt); got != tt.want {
			t.Errorf("%+v.Covers(%v) = %t, want %t", tt.deletion, tt.createdAt, got, tt.want)
		}
	}
}

// TestAliasGraph compares the aliases of each id with a naive search of the logins.
func TestAliasGraph(t *testing.T) {
	const invalid, padded = "1.23457E+17", " 16"
	// The values identify the spellings of one id. Missing ids have none.
	keys := map[string]string{
		"a": "a", "b": "b", "c": "c", "d": "d", "16": "16", padded: "16", "16.0": "16",
		"bo@x.org": "bo", "Bo@X.org": "bo", invalid: invalid, "": "", "undefined": "",
	}
	someID := rapid.SampledFrom(slices.Sorted(maps.Keys(keys)))

	testrapid.Check(t, func(t *rapid.T) {
		logins := rapid.SliceOfN(rapid.SliceOfN(someID, 2, 2), 1, 8).Draw(t, "logins")
		graph := newAliasGraph(func(yield func(string, []string) bool) {
			for _, login := range logins {
				yield(login[0], login[1:])
			}
		})

		var wantIDs, gotIDs []string
		for _, id := range slices.Concat(logins...) {
			if keys[id] != "" && !slices.Contains(wantIDs, id) {
				wantIDs = append(wantIDs, id)
			}
		}

		for _, id := range graph.ids {
			gotIDs = append(gotIDs, id.text)
			own := keys[id.text]

			customers := map[string]bool{own: true}
			for _, login := range logins {
				if keys[login[1]] == own && keys[login[0]] != "" {
					customers[keys[login[0]]] = true
				}
			}
			person := maps.Clone(customers)
			for _, login := range logins {
				if customers[keys[login[0]]] && keys[login[1]] != "" {
					person[keys[login[1]]] = true
				}
			}
			want := strings.Join(slices.Sorted(maps.Keys(person)), " ")
			if person[invalid] {
				want = ""
			}

			owner := graph.ownerOf(id)
			found := []string{keys[owner.GetSubject()]}
			for _, alias := range owner.GetAlsoKnownAs() {
				found = append(found, keys[alias])
			}
			slices.Sort(found)
			if got := strings.Join(found, " "); got != want {
				t.Fatalf("ownerOf(%q) = %v, want the ids %q", id.text, owner, want)
			}
		}
		if !slices.Equal(gotIDs, wantIDs) {
			t.Fatalf("ids = %q, want %q", gotIDs, wantIDs)
		}
	})
}
