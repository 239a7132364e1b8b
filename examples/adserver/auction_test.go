package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/prebid/openrtb/v20/openrtb2"
)

func TestBiddersWithEqualAnswersGetTheSameBytes(t *testing.T) {
	server := newServer(
		&fakeConsentd{vendors: map[uint32]uses{1: everything, 3: measure, 4: everything}},
		bidder{"no id", 0}, bidder{"1", 1}, bidder{"2", 2}, bidder{"3", 3}, bidder{"4", 4},
	)
	var got []string
	server.send = func(request []byte, to []bidder) []openrtb2.SeatBid {
		names := make([]string, len(to))
		for i := range to {
			names[i] = to[i].Name
		}
		got = append(got, strings.Join(names, ", "))
		return bid(request, to)
	}
	send(t, server, "/openrtb2/auction", withIDs(1))
	slices.Sort(got)
	if diff := cmp.Diff([]string{"1, 4", "3", "no id, 2"}, got); diff != "" {
		t.Errorf("bidder groups mismatch (-want +got):\n%s", diff)
	}
}

func TestBidFitsTheRequest(t *testing.T) {
	for request, want := range map[string]string{
		`{` + imp + `,"user":{"keywords":"travel"},"site":{"keywords":"cycling"}}`: "personalized",
		`{` + imp + `,"user":{},"site":{"keywords":"cycling"}}`:                    "contextual",
		`{` + imp + `}`: "contextual",
	} {
		if got := bid([]byte(request), []bidder{onlyBidder}); len(got) != 1 ||
			got[0].Seat != onlyBidder.Name || got[0].Bid[0].CrID != want {
			t.Errorf("bid(%s) = %+v, want a %s ad", request, got, want)
		}
	}
}

func TestReadBidders(t *testing.T) {
	file := filepath.Join(t.TempDir(), "bidders.json")
	write := func(text string) {
		t.Helper()
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write(`[{"name":"b","vendor":32},{"name":"a","vendor":7},{"name":"c"}]`)
	got, err := readBidders(file)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([]bidder{{"c", 0}, {"a", 7}, {"b", 32}}, got); diff != "" {
		t.Errorf("readBidders() mismatch (-want +got):\n%s", diff)
	}
	for _, text := range []string{
		``, `{"name":"b"}`, `[]`, `[{"name":"b","vendor":-1}]`, `[{"name":"b","vendro":1}]`,
	} {
		write(text)
		if got, err := readBidders(file); err == nil {
			t.Errorf("readBidders(%q) = %v, want an error", text, got)
		}
	}
}
