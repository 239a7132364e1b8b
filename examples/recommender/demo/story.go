package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/examples/internal/demo"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// story prints the visitors' requests and the shop's responses.
type story struct {
	shop   *browser
	office *client.Client // customer support, which calls the replica directly
	out    io.Writer
}

// Decision reasons. The shop reports noAnswer itself when consentd doesn't respond.
const (
	agreed   = "CONSENT"
	noAnswer = "NO_ANSWER"
)

func (s *story) tell(ctx context.Context) error {
	s.say(`
Before it personalizes a page, this shop checks the visitor's consent with a
local consentd sidecar. The last column shows the reason for each decision.

Carl has never consented. Anna opts in and then out, which applies immediately:`)
	if err := s.show(ctx, "carl", "NO_CONSENT"); err != nil {
		return err
	}
	for _, step := range []struct{ answer, reason string }{{"yes", agreed}, {"no", "REFUSED"}} {
		form := url.Values{"answer": {step.answer}}
		if _, _, err := s.shop.send(ctx, http.MethodPost, "/privacy", "anna", form); err != nil {
			return err
		}
		s.say("  POST /privacy  anna  answer=%s", step.answer)
		if err := s.show(ctx, "anna", step.reason); err != nil {
			return err
		}
	}

	s.say(`
Ben has consented. While he keeps browsing, customer support records his
withdrawal on the replica, which streams it to the sidecar:`)
	if err := s.show(ctx, "ben", agreed); err != nil {
		return err
	}
	late, err := s.withdraw(ctx, "ben")
	if err != nil {
		return err
	}
	if err := s.show(ctx, "ben", "WITHDRAWN"); err != nil {
		return err
	}

	if late <= 0 {
		s.say("  No personalized page was served after the withdrawal was acknowledged.")
		return nil
	}
	s.say("  His last personalized page was served %s ms after the acknowledgment.",
		demo.Milliseconds(late))
	return nil
}

// end shows a page while the sidecar is down.
func (s *story) end(ctx context.Context) error {
	s.say("\nDora has consented, but the sidecar is now down, so the shop fails closed:")
	if err := s.show(ctx, "dora", noAnswer); err != nil {
		return err
	}
	s.say(`
The source code is in examples/recommender. More demos: make demo-ads (ad server
with TCF), make demo-cluster (failover), make demo-lists (mailing lists).`)
	return nil
}

func (s *story) say(format string, args ...any) { fmt.Fprintf(s.out, format+"\n", args...) }

// show loads and prints a visitor's page. It returns an error if the decision reason isn't the
// expected one, or if the page contradicts the decision.
func (s *story) show(ctx context.Context, visitor, reason string) error {
	p, err := s.shop.answered(ctx, visitor, reason)
	if err != nil {
		return err
	}
	s.say("  GET /  %-4s  → %-50s %s", visitor, &p, p.reason())
	return p.verify(visitor, reason)
}

// answered reloads a page until the shop gets an answer from consentd, because checks may time out
// during startup or on a busy machine. It doesn't retry if the expected reason is noAnswer.
func (b *browser) answered(ctx context.Context, visitor, reason string) (page, error) {
	const pause = 10 * time.Millisecond
	for began := time.Now(); ; time.Sleep(pause) {
		p, err := b.get(ctx, "/", visitor)
		if err != nil || reason == noAnswer || p.reason() != noAnswer ||
			time.Since(began) > demo.StartTimeout {
			return p, err
		}
	}
}

// verify returns an error unless the page has the expected reason, and is personalized exactly when
// the visitor has consented.
func (p *page) verify(visitor, reason string) error {
	if p.reason() == reason && p.isPersonal() == (reason == agreed) {
		return nil
	}
	return fmt.Errorf("wrong page for %s, where consentd should say %s: %s %s", visitor, reason, p,
		p.reason())
}

const (
	// stalenessBound is the default limit on how long checks may return ALLOW after a withdrawal.
	stalenessBound = 2 * time.Second
	// contextualPages is the number of consecutive unpersonalized pages that ends a measurement.
	contextualPages = 20
)

// withdraw records a withdrawal at the replica while the visitor loads pages of the shop. It
// returns the time from the acknowledgment to the last personalized page.
func (s *story) withdraw(ctx context.Context, visitor string) (time.Duration, error) {
	before, err := s.shop.answered(ctx, visitor, agreed)
	if err != nil {
		return 0, err
	}
	if err := before.verify(visitor, agreed); err != nil {
		return 0, err
	}

	type written struct {
		at  time.Time
		err error
	}
	done := make(chan written, 1)
	go func() {
		_, err := s.office.Write(ctx, &consentv1.WriteEventsRequest{Events: []*consentv1.Event{{
			Subject: visitor,
			Kind:    consentv1.EventKind_EVENT_KIND_WITHDRAWN,
			Scope:   scope,
		}}})
		done <- written{time.Now(), err}
	}()

	// Keep loading until the withdrawal is acknowledged and contextualPages consecutive pages are
	// unpersonalized.
	last := before.received()
	var acknowledged time.Time
	for others := 0; others < contextualPages || acknowledged.IsZero(); others++ {
		p, err := s.shop.get(ctx, "/", visitor)
		if err != nil {
			return 0, err
		}

		select {
		case w := <-done:
			if w.err != nil {
				return 0, w.err
			}
			acknowledged = w.at
		default:
		}

		if !p.isPersonal() {
			continue
		}
		if !acknowledged.IsZero() && p.Sent.Sub(acknowledged) > stalenessBound {
			return 0, fmt.Errorf("%s got a personalized page more than %v after the withdrawal",
				visitor, stalenessBound)
		}
		last = p.received()
		others = 0
	}
	return last.Sub(acknowledged), nil
}

// latencies holds the measurements for one kind of page.
type latencies struct {
	shop         *browser
	path, reason string
	first        demo.Times // check latency on each visitor's first page load
	whole, check demo.Times // total and check latency on subsequent page loads
	unanswered   int        // checks that timed out
}

// loadPage loads a page for a visitor, records its times, and verifies it.
func (l *latencies) loadPage(ctx context.Context, visitor string, isFirst bool) error {
	p, err := l.shop.get(ctx, l.path, visitor)
	if err != nil {
		return err
	}

	if isFirst {
		l.first = append(l.first, p.Check)
	} else {
		l.whole = append(l.whole, p.Whole)
		l.check = append(l.check, p.Check)
	}

	// If the check failed or timed out, the page must not be personalized.
	expected := l.reason
	if p.reason() == noAnswer && expected != "" {
		l.unanswered++
		expected = noAnswer
	}
	return p.verify(visitor, expected)
}

// measure prints the page latency with and without a check, and how soon a withdrawal takes effect.
// The page types are interleaved so that all see the same machine load.
func (s *story) measure(
	ctx context.Context, cachingShop *browser, visitors []string, o options,
) error {
	if _, err := cachingShop.answered(ctx, "dora", agreed); err != nil {
		return err
	}

	plain := &latencies{shop: s.shop, path: "/bestsellers"}
	sidecar := &latencies{shop: s.shop, path: "/", reason: agreed}
	near := &latencies{shop: cachingShop, path: "/", reason: agreed}
	began := time.Now()
	for round := 0; round < 2 || time.Since(began) < o.duration; round++ {
		for _, visitor := range visitors {
			for _, l := range []*latencies{plain, sidecar, near} {
				if err := l.loadPage(ctx, visitor, round == 0); err != nil {
					return err
				}
			}
		}
	}

	var effect demo.Times
	for _, visitor := range visitors[:min(o.withdrawals, len(visitors))] {
		late, err := s.withdraw(ctx, visitor)
		if err != nil {
			return err
		}
		effect = append(effect, max(late, 0))
	}

	s.say("\n%-60s%9s%9s", "Latency in ms, one request at a time", "p50", "p99")
	for _, row := range []struct {
		words string
		times demo.Times
	}{
		{"page without a check", plain.whole},
		{"page with a check through the sidecar", sidecar.whole},
		{"  check only", sidecar.check},
		{"  check only, on a visitor's first page (cache miss)", sidecar.first},
		{"page with a check from the in-process cache", near.whole},
		{"  check only", near.check},
		{"opt-out propagation*", effect},
	} {
		s.say("  %-58s%9s%9s", row.words, demo.Milliseconds(row.times.Percentile(50)),
			demo.Milliseconds(row.times.Percentile(99)))
	}
	s.say("  * from the acknowledgment to the last personalized page; 0 if none followed")
	if n := sidecar.unanswered + near.unanswered; n > 0 {
		s.say("  %d checks missed their deadline, so those pages were not personalized.", n)
	}
	return nil
}
