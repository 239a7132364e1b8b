package main

import (
	"context"
	"time"

	"github.com/consentd/consentd/client"
)

// The permissions of policy.yaml that the ad server asks for.
var permissions = []string{"ad_personalization", "ad_measurement"}

// usesOf has the uses that each permission allows.
var usesOf = [...]uses{personalize, measure}

const (
	maxFurtherIDs = 7  // aliases per check
	maxIDs        = 64 // ids per bid request; more are implausible for one person
)

// The reasons of denials that don't come from consentd.
const (
	reasonChild      = "CHILD" // flagged by the exchange, or by the year of birth
	reasonNoID       = "NO_ID" // the request has no usable id
	reasonTooManyIDs = "TOO_MANY_IDS"
	reasonNoAnswer   = "NO_ANSWER" // consentd can't be reached, or can't decide
	reasonNotAsked   = "NOT_ASKED"
)

// checker is a client of consentd.
type checker interface {
	CheckAll(ctx context.Context, q client.Question, permissions ...string) ([]client.Result, error)
}

// decision says what each bidder may do with the personal data in a request.
type decision struct {
	allowed []uses    // by bidder
	reasons [2]string // for each of the permissions, as docs/decisions.md explains them
}

func deny(bidders []bidder, reason string) decision {
	return decision{make([]uses, len(bidders)), [2]string{reason, reason}}
}

// check asks consentd what each bidder may do with the request's personal data. It fails closed.
func check(
	ctx context.Context, consentd checker, r *request, bidders []bidder, now time.Time,
) decision {
	ids := r.ids()
	switch {
	case r.isChild(now):
		return deny(bidders, reasonChild)
	case len(ids) == 0:
		return deny(bidders, reasonNoID)
	case len(ids) > maxIDs:
		return deny(bidders, reasonTooManyIDs)
	}

	d := decision{allowed: make([]uses, len(bidders))}
	for i := range d.allowed {
		d.allowed[i] = personalize | measure
	}

	// consentd adds the ad server's own vendor from the policy, and allows no bidder without it.
	vendors := vendorsOf(bidders)
	for _, choice := range r.choices {
		choice.Vendors = vendors
		q := client.Question{Subject: ids[0], Signals: &choice}

		// An opt-out under any id applies, so aliases beyond the limit go into additional checks.
		for others := ids[1:]; ; {
			n := min(len(others), maxFurtherIDs)
			q.AlsoKnownAs = client.NewIDs(others[:n]...)
			results, err := consentd.CheckAll(ctx, q, permissions...)
			if err != nil {
				return deny(bidders, reasonNoAnswer)
			}
			d.add(results, bidders)

			others = others[n:]
			if len(others) == 0 {
				break
			}
		}
	}

	if r.sharesLocation(now) {
		for i, allowed := range d.allowed {
			if allowed&personalize != 0 {
				d.allowed[i] |= locate
			}
		}
	}
	return d
}

// add intersects the allowed uses with the results of another check.
func (d *decision) add(results []client.Result, bidders []bidder) {
	for i := range results {
		r := &results[i]
		switch {
		case r.Err != nil:
			d.reasons[i] = reasonNoAnswer
		case d.reasons[i] == "" || !r.Allowed: // the last denial explains the permission
			d.reasons[i] = r.Reason.String()
		}
	}

	for b := range bidders {
		var allowed uses
		for i := range results {
			// This server can't meet obligations, such as recording each use, so it denies.
			if r := &results[i]; r.Obligations == 0 && r.AllowsVendor(bidders[b].Vendor) {
				allowed |= usesOf[i]
			}
		}
		d.allowed[b] &= allowed
	}
}
