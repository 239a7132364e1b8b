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
		t.Errorf("%s was returned twice", first)
	}
	listener, err := net.Listen("tcp", first)
	if err != nil {
		t.Fatalf("the address isn't free: %v", err)
	}
	listener.Close()
}

// TestAddressesStayFreeDuringForks starts processes meanwhile, as parallel tests do.
func TestAddressesStayFreeDuringForks(t *testing.T) {
	testlong.Skip(t)
	if runtime.GOOS != "linux" {
		t.Skip("only Linux can shut a listener down")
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

	for range 1000 {
		listener, err := net.Listen("tcp", FreeAddress(t))
		if err != nil {
			t.Fatal(err)
		}
		listener.Close()
	}
}
