// Recommender is the server of a small shop. It picks products and an ad for each request, and asks
// consentd before it uses the visitor's profile.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/consentd/consentd/client"
)

// checkTimeout is how long the shop waits for consentd before it serves an unpersonalized page.
const checkTimeout = 50 * time.Millisecond

func main() {
	addr := flag.String("addr", "127.0.0.1:7433",
		"consentd address: host:port or unix:///path")
	listen := flag.String("listen", "127.0.0.1:8080", "listen address of the shop")
	near := flag.Int64("near-cache", 0, "size of the in-process cache in bytes, at least 16777216")
	timeout := flag.Duration("timeout", checkTimeout, "deadline of a call to consentd")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, *addr, *listen, *near, *timeout)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "recommender:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, addr, listen string, near int64, timeout time.Duration) error {
	// Use WithoutWaiting so that the shop starts even if consentd is unreachable.
	options := []client.Option{client.WithTimeout(timeout), client.WithoutWaiting()}
	if near > 0 {
		options = append(options, client.WithNearCache(near))
	}
	consentd, err := client.Dial(ctx, addr, options...)
	if err != nil {
		return err
	}
	defer consentd.Close()
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", listen)
	if err != nil {
		return err
	}
	fmt.Printf("listening on http://%s\n", listener.Addr())

	server := &http.Server{Handler: newHandler(consentd), ReadHeaderTimeout: 5 * time.Second}
	finished := make(chan error, 1)
	go func() {
		<-ctx.Done()
		// Requests in progress finish after the signal.
		finished <- server.Shutdown(context.Background())
	}()
	if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return <-finished
}
