package server

import (
	"testing"

	"github.com/consentd/consentd/cache/nearcache"
	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/internal/api/checkcore"
)

// TestBackendsHaveTheirFastPaths checks the interfaces that the server detects at run time. After
// the rename of a method, a backend would still compile and answer, but more slowly.
func TestBackendsHaveTheirFastPaths(t *testing.T) {
	var replica, sidecar State = new(cluster.Node), new(nearcache.Cache)

	if _, ok := replica.(BatchState); !ok {
		t.Error("cluster.Node doesn't implement BatchState")
	}
	if _, ok := replica.(pacedState); !ok {
		t.Error("cluster.Node doesn't implement pacedState")
	}
	if _, ok := sidecar.(CacheState); !ok {
		t.Error("nearcache.Cache doesn't implement CacheState")
	}
	if _, ok := sidecar.(checkcore.Batcher); !ok {
		t.Error("nearcache.Cache doesn't implement checkcore.Batcher")
	}
}
