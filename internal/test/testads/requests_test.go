package testads

import (
	"testing"
	"time"

	"github.com/consentd/consentd/tcf"
)

// TestRequestsAreAsDocumented checks that the benchmark requests match their description in
// docs/performance.md.
func TestRequestsAreAsDocumented(t *testing.T) {
	for _, shape := range Shapes {
		for _, r := range shape.Requests(100) {
			if n := len(r.TCString); n < 500 || n > 850 || len(r.Vendors) != 50 {
				t.Fatalf("%s: got a TC string of %d characters and %d vendors, want 500 to "+
					"850 and 50", shape.Name, n, len(r.Vendors))
			}

			c, err := tcf.Parse(r.TCString)
			if err != nil || c.Valid(time.Now()) != nil {
				t.Fatalf("Parse(%q) error = %v, want a currently valid TC string", r.TCString, err)
			}
			restricted := 0
			for vendor := range 1500 {
				if c.Restriction(7, vendor) == tcf.NeedsConsent {
					restricted++
				}
			}
			if restricted != shape.restricted {
				t.Fatalf("%+v: got %d restricted vendors, want %d",
					shape, restricted, shape.restricted)
			}
		}
	}
}
