package console

import (
	"fmt"
	"net/http"
	"net/url"
	"testing"
	"time"

	"github.com/consentd/consentd/client"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// BenchmarkPersonPage alternately loads the same person's page from servers with a thousand and a
// million people. The "ratio" metric is the large server's latency divided by the small server's.
func BenchmarkPersonPage(b *testing.B) {
	many := 1_000_000
	if testing.Short() {
		many = 20_000
	}
	few, crowd := openAmong(b, 1000), openAmong(b, many)
	var took [2]time.Duration
	turn := 0
	show := func() {
		turn++
		for _, i := range []int{turn % 2, 1 - turn%2} { // alternate the order
			began := time.Now()
			page := []*browser{few, crowd}[i].post("/people", http.StatusOK,
				url.Values{"subject": {anna}})
			took[i] += time.Since(began)
			page.mustHave(b, "Allowed: 1 of 2 permissions.")
		}
	}
	show() // warm up the connections
	took = [2]time.Duration{}
	for b.Loop() {
		show()
	}
	for i, people := range []int{1000, many} {
		b.ReportMetric(took[i].Seconds()*1e3/float64(b.N), fmt.Sprintf("ms/page-of-%d", people))
	}
	b.ReportMetric(took[1].Seconds()/took[0].Seconds(), "ratio")
}

// openAmong opens a console for a server that stores the given number of people, including anna.
func openAmong(b *testing.B, people int) *browser {
	c := newClient(b)
	rows := func(yield func(*consentv1.ImportRow, error) bool) {
		for i := range people {
			event := grant(time.Hour, "newsletter/email")
			if i != people/2 {
				event.Subject = fmt.Sprintf("person%d@example.com", i)
			}
			if !yield(&consentv1.ImportRow{Events: []*consentv1.Event{event}}, nil) {
				return
			}
		}
	}
	for reply, err := range c.Import(b.Context(), rows, client.ImportOptions{}) {
		if err != nil {
			b.Fatal(err)
		}
		for _, result := range reply.GetResults() {
			if code := result.GetStatus().GetCode(); code != 0 {
				b.Fatalf("Import() status code for row %d = %d, want 0", result.GetRow(), code)
			}
		}
	}
	return open(b, c)
}
