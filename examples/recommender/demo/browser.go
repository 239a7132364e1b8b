package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/consentd/consentd/examples/internal/demo"
)

// browser sends requests to the shop on behalf of visitors.
type browser struct {
	shop string
}

// page is a response from the shop.
type page struct {
	Title    string   `json:"title"`
	Products []string `json:"products"`
	Ad       struct {
		Kind string `json:"kind"`
	} `json:"ad"`
	Reasons []string `json:"reasons"`

	demo.Timing `json:"-"`
}

// isPersonal reports whether the page is personalized.
func (p *page) isPersonal() bool {
	return p.Title != "bestsellers" || p.Ad.Kind != "contextual"
}

// reason returns the decision reasons for the page's two permissions, without duplicates.
func (p *page) reason() string {
	if len(p.Reasons) == 2 && p.Reasons[0] == p.Reasons[1] {
		return p.Reasons[0]
	}
	return strings.Join(p.Reasons, ", ")
}

func (p *page) String() string {
	return fmt.Sprintf("%s: %s, ad: %s", p.Title, p.Products[0], p.Ad.Kind)
}

// received returns the time at which the page was fully received.
func (p *page) received() time.Time { return p.Sent.Add(p.Whole) }

func (b *browser) get(ctx context.Context, path, visitor string) (p page, err error) {
	text, timing, err := b.send(ctx, http.MethodGet, path, visitor, nil)
	if err != nil {
		return p, err
	}
	if err := json.Unmarshal(text, &p); err != nil || len(p.Products) == 0 {
		return p, fmt.Errorf("invalid page from the shop: %q", text)
	}
	p.Timing = timing
	return p, nil
}

func (b *browser) send(
	ctx context.Context, method, path, visitor string, form url.Values,
) ([]byte, demo.Timing, error) {
	r, err := http.NewRequestWithContext(ctx, method, b.shop+path, strings.NewReader(form.Encode()))
	if err != nil {
		return nil, demo.Timing{}, err
	}
	r.AddCookie(&http.Cookie{Name: "visitor", Value: visitor})
	if form != nil {
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	return demo.Send(r)
}
