package peernet

import (
	"crypto/x509"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/testca"
)

const testClusterID = "018f3c1e-0000-7000-8000-000000000001"

// openMux opens a Mux on a free loopback port. It is closed when the test ends.
func openMux(tb testing.TB, o Options) *Mux {
	tb.Helper()
	if o.Listen == "" {
		o.Listen = "127.0.0.1:0"
	}
	w, err := Open(tb.Context(), o)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if err := w.Close(); err != nil {
			tb.Errorf("failed to close the mux: %v", err)
		}
	})
	return w
}

// openMuxAs opens a Mux for a node of the test's cluster.
func openMuxAs(tb testing.TB, nodeID string, o Options) *Mux {
	tb.Helper()
	w := openMux(tb, o)
	if err := w.SetIdentity(testClusterID, nodeID); err != nil {
		tb.Fatal(err)
	}
	return w
}

func expired(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Minute) }

// testCA is a CA that issues certificates as TLSFiles.
type testCA struct{ *testca.CA }

func newCA(tb testing.TB, edits ...func(*x509.Certificate)) *testCA {
	tb.Helper()
	return &testCA{testca.New(tb, edits...)}
}

func (c *testCA) issue(
	tb testing.TB, nodeID string, edits ...func(*x509.Certificate),
) *TLSFiles {
	tb.Helper()
	return (*TLSFiles)(c.Issue(tb, nodeID, edits...))
}

func (c *testCA) issueInto(
	tb testing.TB, files *TLSFiles, nodeID string, edits ...func(*x509.Certificate),
) {
	tb.Helper()
	c.IssueInto(tb, (*testca.Files)(files), nodeID, edits...)
}
