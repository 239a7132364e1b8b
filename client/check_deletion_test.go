package client

import (
	"maps"
	"slices"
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
	const padded = " 16"
	// The values are the server's match keys.
	keys := map[string]string{
		"a": "a", "b": "b", "c": "c", "d": "d", "16": "16", padded: "16", "16.0": "16",
		"Bo@X.org": "bo@x.org", "BO@x.org": "bo@x.org", "": "", "undefined": "",
	}
	keysOf := func(ids []string) (found []string, _ error) {
		for _, id := range ids {
			found = append(found, keys[id])
		}
		return found, nil
	}
	someID := rapid.SampledFrom(slices.Sorted(maps.Keys(keys)))

	testrapid.Check(t, func(t *rapid.T) {
		logins := rapid.SliceOfN(rapid.SliceOfN(someID, 2, 2), 1, 8).Draw(t, "logins")
		graph, err := newAliasGraph(func(yield func(string, []string) bool) {
			for _, login := range logins {
				yield(login[0], login[1:])
			}
		}, keysOf)
		if err != nil {
			t.Fatal(err)
		}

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
			want := slices.DeleteFunc(slices.Sorted(slices.Values(wantIDs)),
				func(other string) bool { return other == id.text || !person[keys[other]] })

			owner := graph.ownerOf(id)
			got := slices.Sorted(slices.Values(owner.GetAlsoKnownAs()))
			if owner.GetSubject() != id.text || !slices.Equal(got, want) {
				t.Fatalf("ownerOf(%q) = %v, want the aliases %q", id.text, owner, want)
			}
		}
		if !slices.Equal(gotIDs, wantIDs) {
			t.Fatalf("ids = %q, want %q", gotIDs, wantIDs)
		}
	})
}
