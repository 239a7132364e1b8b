package testnet

import (
	"context"
	"net"
	"os/exec"
	"runtime"
	"sync"
	"testing"

	"github.com/consentd/consentd/internal/test/testlong"
)

func TestFreeAddress(t *testing.T) {
	first, second := FreeAddress(t), FreeAddress(t)
	if first == second {
		t.Errorf("FreeAddress() returned %s twice, want distinct addresses", first)
	}
	listener, err := net.Listen("tcp", first)
	if err != nil {
		t.Fatalf("Listen(%s): %v", first, err)
	}
	listener.Close()
}

// TestAddressesStayFreeDuringForks starts and restarts listeners while other goroutines start
// processes, as parallel tests do.
func TestAddressesStayFreeDuringForks(t *testing.T) {
	testlong.Skip(t)
	if runtime.GOOS != "linux" {
		t.Skip("shutting down a listening socket requires Linux")
	}

	ctx, stop := context.WithCancel(t.Context())
	var forking sync.WaitGroup
	defer forking.Wait()
	defer stop()
	for range 4 {
		forking.Go(func() {
			for ctx.Err() == nil {
				_ = exec.CommandContext(ctx, "true").Run()
			}
		})
	}

	listen := func(address string) {
		t.Helper()
		listener, err := net.Listen("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		listener.Close()
	}
	for range 1000 {
		address := FreeAddress(t)
		listen(address)
		WaitFree(t, address)
		listen(address)
	}
}
