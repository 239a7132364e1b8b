package rivals

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/prebid/go-gdpr/consentconstants"
	vendorconsent "github.com/prebid/go-gdpr/vendorconsent/tcf2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/consentd/consentd/bench/internal/interleave"
	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/internal/test/testads"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/tcf"
)

// adPurposes lists the TCF purposes for each entry in testads.Permissions.
var adPurposes = [2][]int{{1, 3, 4}, {1, 7}}

// bidders holds a request's allowed vendors for each permission.
type bidders [len(adPurposes)][]uint32

// BenchmarkAdRequest measures the vendor decisions for an ad request, interleaving go-gdpr, package
// tcf, and the SDK with an in-process cache. Only the SDK also looks up the two ids, evaluates the
// policy, and checks the TC string's age and the cache's freshness. go-gdpr also skips the list of
// disclosed vendors.
func BenchmarkAdRequest(b *testing.B) {
	const visitors = 1024
	sides := []struct {
		name   string
		decide func(*testads.Request) (bidders, error)
	}{{"go-gdpr", biddersByGoGDPR}, {"tcf", biddersByTCF}, {"sdk", biddersBySDK(b)}}

	for _, shape := range testads.Shapes {
		requests := shape.Requests(visitors)
		b.Run(shape.Name, func(b *testing.B) {
			for i := range 2 * visitors { // also warms the cache
				for _, side := range sides[1:] {
					checkSameBidders(b, &requests[i%visitors], side.decide)
				}
			}

			times := make([][]float64, len(sides))
			for b.Loop() {
				for i, side := range sides {
					began := time.Now()
					for j := range requests {
						if _, err := side.decide(&requests[j]); err != nil {
							b.Fatal(err)
						}
					}
					times[i] = append(times[i], float64(time.Since(began))/visitors)
				}
			}

			b.ReportMetric(0, "ns/op")
			for i, side := range sides {
				b.ReportMetric(interleave.Median(times[i]), side.name+"-ns")
			}
		})
	}
}

// TestBiddersAgree checks that both decoders allow the same vendors.
func TestBiddersAgree(t *testing.T) {
	for _, shape := range testads.Shapes {
		for _, r := range shape.Requests(100) {
			checkSameBidders(t, &r, biddersByTCF)
		}
	}
}

func checkSameBidders(
	tb testing.TB, r *testads.Request, decide func(*testads.Request) (bidders, error),
) {
	tb.Helper()
	want, err := biddersByGoGDPR(r)
	if err != nil || len(want[0]) == 0 || len(want[0]) == len(r.Vendors) {
		tb.Fatalf("biddersByGoGDPR() = %v, %v, want a non-empty proper subset of %v",
			want, err, r.Vendors)
	}
	got, err := decide(r)
	if err != nil || !slices.EqualFunc(got[:], want[:], slices.Equal) {
		tb.Fatalf("decide(%s) = %v, %v, want go-gdpr's result %v", r.TCString, got, err, want)
	}
}

func biddersByGoGDPR(r *testads.Request) (allowed bidders, err error) {
	parsed, err := vendorconsent.ParseString(r.TCString)
	if err != nil {
		return allowed, err
	}
	c := parsed.(vendorconsent.ConsentMetadata)

	for i, purposes := range adPurposes {
		if !goGDPRAllows(&c, testads.OwnVendor, purposes) {
			continue
		}
		allowed[i] = make([]uint32, 0, len(r.Vendors))
		for _, id := range r.Vendors {
			if goGDPRAllows(&c, uint16(id), purposes) {
				allowed[i] = append(allowed[i], id)
			}
		}
	}
	return allowed, nil
}

// goGDPRAllows implements the rules of tcf.Consent.AllowedVendors with go-gdpr.
func goGDPRAllows(c *vendorconsent.ConsentMetadata, vendor uint16, purposes []int) bool {
	const (
		notAllowed, needsConsent, needsInterest = 0, 1, 2
		measurement                             = 7 // only this purpose allows legitimate interest
	)
	if !c.VendorConsent(vendor) {
		return false
	}

	for _, number := range purposes {
		id := uint8(number)
		purpose := consentconstants.Purpose(id)
		isRestricted := c.CheckPubRestriction(id, notAllowed, vendor) ||
			c.CheckPubRestriction(id, needsInterest, vendor)
		if isRestricted || !c.PurposeAllowed(purpose) {
			return false
		}
		if id != measurement {
			continue
		}

		hasInterest := c.PurposeLITransparency(purpose) && c.VendorLegitInterest(vendor)
		if !hasInterest && !c.CheckPubRestriction(id, needsConsent, vendor) {
			return false
		}
	}
	return true
}

func biddersByTCF(r *testads.Request) (allowed bidders, err error) {
	c, err := tcf.Parse(r.TCString)
	if err != nil {
		return allowed, err
	}

	own, list := c.Vendors([]uint32{testads.OwnVendor}), c.Vendors(r.Vendors)
	for i, numbers := range adPurposes {
		purposes := tcf.PurposesOf(numbers...)
		if isOwn := c.AllowedVendors(&own, purposes); !isOwn.Has(0) {
			continue
		}
		positions := c.AllowedVendors(&list, purposes)
		allowed[i] = make([]uint32, 0, len(r.Vendors))
		for at := range positions.All() {
			allowed[i] = append(allowed[i], r.Vendors[at])
		}
	}
	return allowed, nil
}

// biddersBySDK starts a replica with the ad server's policy, and returns a function that checks a
// request through the SDK.
func biddersBySDK(b *testing.B) func(*testads.Request) (bidders, error) {
	b.Helper()
	replica := interleave.StartConsentd(b, interleave.NewPeople(0, 0))
	conn, err := grpc.NewClient(replica.Socket,
		grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		b.Fatal(err)
	}
	defer conn.Close()
	put := &consentv1.PutPolicyRequest{Tenant: "ads", Document: testads.Policy}
	if _, err := consentv1.NewPolicyServiceClient(conn).PutPolicy(b.Context(), put); err != nil {
		b.Fatal(err)
	}

	sdk, err := client.Dial(b.Context(), replica.Socket,
		client.WithTenant("ads"), client.WithNearCache(64<<20))
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(sdk.Close)

	return func(r *testads.Request) (allowed bidders, err error) {
		results, err := sdk.CheckAll(context.Background(), client.Question{
			Subject: r.Subject, AlsoKnownAs: client.NewIDs(r.Alias),
			Signals: &client.Signals{TCString: r.TCString, Vendors: r.Vendors},
		}, testads.Permissions...)
		for i := range results {
			if vendors := results[i].AllowedVendors; vendors != nil {
				allowed[i] = *vendors
			}
		}
		return allowed, err
	}
}
