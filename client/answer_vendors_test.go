package client_test

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/client/consenttest"
)

// TestVendorsOfAnyCollection lists vendors as an ad server has them: unsorted and repeated, as the
// keys of a map, or as the result of an earlier check.
func TestVendorsOfAnyCollection(t *testing.T) {
	server := consenttest.Start(t, `purposes:
  ranking: {bases: [legitimate_interest], assessment: wiki/1, notice_at_collection: true}`)
	c, err := client.Dial(t.Context(), server.Addr, client.WithTimeout(time.Minute))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	want := &client.Vendors{7, 8}
	check := func(vendors []uint32) client.Vendors {
		answer, err := c.Check(t.Context(), client.Question{
			Subject:    "anna",
			Permission: "ranking",
			Signals:    &client.Signals{GPP: "DBAA", GPPSID: []int32{-1}, Vendors: vendors},
		})
		if diff := cmp.Diff(want, answer.AllowedVendors); err != nil || diff != "" {
			t.Fatalf("Check(vendors %v) = %v, with a mismatch (-want +got):\n%s", vendors, err, diff)
		}
		return *answer.AllowedVendors
	}

	earlier := check([]uint32{8, 7, 8})
	check(earlier)
	check(slices.Collect(maps.Keys(map[uint32]string{7: "a", 8: "b"})))
}
