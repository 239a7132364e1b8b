package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/examples/internal/demo"
)

// show sends the requests and prints the report.
func show(ctx context.Context, server string, views []view, out io.Writer) error {
	results := make([]reply, len(views))
	var first demo.Times // check latency of each person's first request
	seen := map[*person]bool{}
	for i, v := range views {
		var err error
		if results[i], err = send(ctx, server+"/openrtb2/auction", v.body); err != nil {
			return err
		}
		if !seen[v.person] {
			seen[v.person] = true
			first = append(first, results[i].Check)
		}
	}

	printKept(views, results, out)
	if err := verifyKept(views, results); err != nil {
		return err
	}
	return compare(ctx, server, views, first, out)
}

// verifyKept returns an error unless the bidders got exactly the data that each person allows. If
// the check failed, they must get nothing.
func verifyKept(views []view, results []reply) error {
	for i, v := range views {
		got := &results[i]
		ids := got.biddersWith("ids")
		addresses := got.biddersWith("IP address")
		if got.Personalization == noAnswer && ids == 0 && addresses == 0 {
			continue
		}

		said := v.person.answer
		if ids != said.personalized || addresses != said.measured {
			return fmt.Errorf("%q: %d bidders got ids and %d IP addresses, because of %s and %s",
				said.words, ids, addresses, got.Personalization, got.Measurement)
		}
	}
	return nil
}

// columns lists the kinds of personal data shown in the report.
var columns = []string{"ids", "profile", "location", "IP address"}

func columnWidth(kind string) int { return max(len(kind), len("50")) + 2 }

// printKept prints a row for each consent scenario.
func printKept(views []view, results []reply, out io.Writer) {
	fmt.Fprintf(out, "Number of bidders (out of %d) that receive personal data, in %d synthetic "+
		"bid requests:\n\n", bidderCount, len(views))
	fmt.Fprintf(out, "%-42s%8s", "Person's choice", "requests")
	for _, kind := range columns {
		fmt.Fprintf(out, "%*s", columnWidth(kind), kind)
	}
	fmt.Fprintf(out, "  %-*s  %s\n", reasonWidth, "reason: ids", "reason: IP address")

	for i := range answers {
		a := &answers[i]
		requests := 0
		kept := make([]int, len(columns))
		var personalization, measurement []string // decision reasons
		for i, v := range views {
			if v.person.answer != a {
				continue
			}
			requests++
			personalization = addNew(personalization, results[i].Personalization)
			measurement = addNew(measurement, results[i].Measurement)
			for k, kind := range columns {
				kept[k] = max(kept[k], results[i].biddersWith(kind))
			}
		}

		fmt.Fprintf(out, "%-42s%8d", a.words, requests)
		for k, n := range kept {
			fmt.Fprintf(out, "%*d", columnWidth(columns[k]), n)
		}
		fmt.Fprintf(out, "  %-*s  %s\n", reasonWidth, strings.Join(personalization, ", "),
			strings.Join(measurement, ", "))
	}

	fmt.Fprint(out, notes)
}

const reasonWidth = len("OBJECTED_MARKETING")

// notes are the footnotes to the table.
const notes = `
One bidder has no id in the Global Vendor List, so it never receives personal data. Every fifth
bidder isn't registered for the profiling purposes, so it receives no ids. If only some bidders are
denied, the table shows their reason. SIGNAL_INVALID isn't an error: the consent string is missing,
malformed or expired, or doesn't cover a vendor. The profile requires the same permission as ids,
and the location also needs its own opt-in in the string. See docs/decisions.md for all reasons.

`

func addNew(reasons []string, reason string) []string {
	if slices.Contains(reasons, reason) {
		return reasons
	}
	return append(reasons, reason)
}

// noAnswer is the ad server's reason for a failed or timed-out check.
const noAnswer = "NO_ANSWER"

// compare resends each request with and without a check, in alternating order, so that both see the
// same load. The cache is warm by now. Three rounds give a stable p99 difference.
func compare(
	ctx context.Context, server string, views []view, first demo.Times, out io.Writer,
) error {
	const unchecked, checked = 0, 1
	paths := [...]string{unchecked: "/openrtb2/contextual", checked: "/openrtb2/auction"}
	var times [len(paths)]demo.Times
	var checks demo.Times

	for i := range 3 * len(views) {
		v := views[i%len(views)]
		live := bytes.Replace(v.body, []byte(`"test":1,`), nil, 1) // turn off test mode
		for turn := range paths {
			path := (i + turn) % len(paths)
			r, err := send(ctx, server+paths[path], live)
			if err != nil {
				return err
			}
			times[path] = append(times[path], r.Whole)
			if path == checked {
				checks = append(checks, r.Check)
			}
		}
	}

	fmt.Fprintf(out, "%-52s%9s%9s\n", "Latency in ms", "p50", "p99")
	row := func(words string, percentile func(percent int) time.Duration) {
		fmt.Fprintf(out, "%-52s%9s%9s\n", words, demo.Milliseconds(percentile(50)),
			demo.Milliseconds(percentile(99)))
	}

	row("response without checks", times[unchecked].Percentile)
	row("response with checks", times[checked].Percentile)
	row("overhead of the checks", func(percent int) time.Duration {
		return times[checked].Percentile(percent) - times[unchecked].Percentile(percent)
	})
	row("check only, from the in-process cache", checks.Percentile)
	row("first check of each person (cache miss)", first.Percentile)
	return nil
}

// view is a page view: a person and the encoded bid request.
type view struct {
	person *person
	body   []byte
}

// reply is the ad server's explanation of a request in test mode.
type reply struct {
	Personalization string              `json:"personalization"`
	Measurement     string              `json:"measurement"`
	Kept            map[string][]string `json:"kept"` // kinds of personal data, by bidder

	demo.Timing `json:"-"`
}

// biddersWith returns how many bidders got a kind of personal data.
func (r *reply) biddersWith(kind string) (n int) {
	for _, kinds := range r.Kept {
		if slices.Contains(kinds, kind) {
			n++
		}
	}
	return n
}

// send sends a bid request to the ad server.
func send(ctx context.Context, url string, body []byte) (r reply, err error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return r, err
	}
	if body, r.Timing, err = demo.Send(request); err != nil {
		return r, err
	}
	answer := struct {
		Ext *reply `json:"ext"`
	}{&r}
	err = json.Unmarshal(body, &answer)
	return r, err
}
