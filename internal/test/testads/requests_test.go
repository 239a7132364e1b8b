package testads

import (
	"testing"
	"time"

	"github.com/consentd/consentd/tcf"
)

// TestRequestsAreAsDocumented keeps the benchmarks' requests as docs/performance.md describes them.
func TestRequestsAreAsDocumented(t *testing.T) {
	for _, shape := range Shapes {
		for _, r := range shape.Requests(100) {
			if n := len(r.TCString); n < 500 || n > 850 || len(r.Vendors) != 50 {
				t.Fatalf("%s: %d characters, %d vendors", shape.Name, n, len(r.Vendors))
			}

			c, err := tcf.Parse(r.TCString)
			if err != nil || c.Valid(time.Now()) != nil {
				t.Fatalf("%s isn't valid: %v", r.TCString, err)
			}
			restricted := 0
			for vendor := range 1500 {
				if c.Restriction(7, vendor) == tcf.NeedsConsent {
					restricted++
				}
			}
			if restricted != shape.restricted {
				t.Fatalf("%+v: %d restricted vendors", shape, restricted)
			}
		}
	}
}
