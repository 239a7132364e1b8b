// Adserver handles OpenRTB bid requests, and gives bidders only the personal data that consentd
// allows.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"github.com/consentd/consentd/client"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, os.Args[1:]); err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "adserver:", err)
		os.Exit(1) //nolint:gocritic // the process ends, and so does its handling of signals
	}
}

func run(ctx context.Context, args []string) error {
	flags := flag.NewFlagSet("adserver", flag.ContinueOnError)
	addr := flags.String("addr", "127.0.0.1:7433",
		"consentd address: host:port or unix:///path")
	listen := flags.String("listen", "127.0.0.1:8080", "listen address for bid requests")
	file := flags.String("bidders", "bidders.json", "the file with the bidders")
	cache := flags.Int64("near-cache", 64<<20,
		"size of the in-process cache in bytes, or 0 to send every check to --addr")
	if err := flags.Parse(args); err != nil {
		return err
	}

	bidders, err := readBidders(*file)
	if err != nil {
		return err
	}

	// Exchanges wait at least 100 ms, so there is still time to bid after a check times out.
	const patience = 50 * time.Millisecond
	consentd, err := client.Dial(ctx, *addr, client.WithNearCache(*cache),
		client.WithTimeout(patience), client.WithoutWaiting(), client.WithLogger(slog.Default()))
	if err != nil {
		return err
	}
	defer consentd.Close()
	if err := tryCheck(ctx, consentd, bidders); err != nil {
		slog.Warn("test check failed, serving contextual ads until checks succeed", "why", err)
	}

	return serve(ctx, *listen, newHandler(&adserver{consentd, bidders, bid, time.Now}))
}

// serve serves HTTP until ctx is done, then drains in-flight requests.
func serve(ctx context.Context, address string, handler http.Handler) error {
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", address)
	if err != nil {
		return err
	}
	fmt.Printf("listening on http://%s\n", listener.Addr())

	server := http.Server{Handler: handler, ReadHeaderTimeout: 5 * time.Second}
	failed := make(chan error, 1)
	go func() { failed <- server.Serve(listener) }()

	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
	}

	// ctx has ended, so the shutdown needs a context of its own.
	end, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	return server.Shutdown(end)
}

// tryCheck waits until consentd is ready, and runs a test check to detect missing permissions and
// invalid vendor ids.
func tryCheck(ctx context.Context, consentd *client.Client, bidders []bidder) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	if err := consentd.Ready(ctx); err != nil {
		return err
	}
	results, err := consentd.CheckAll(ctx, client.Question{
		Subject: "nobody",
		Signals: &client.Signals{Vendors: vendorsOf(bidders)},
	}, permissions...)
	if err != nil {
		return err
	}
	for i := range results {
		err = errors.Join(err, results[i].Err)
	}
	return err
}

// adserver answers bid requests.
type adserver struct {
	consentd checker
	bidders  []bidder
	send     sender
	now      func() time.Time
}

// newHandler returns the ad server's handler. The second route never forwards personal data, so it
// skips the check. It serves contextual ads and is the latency baseline.
func newHandler(s *adserver) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /openrtb2/auction", func(w http.ResponseWriter, r *http.Request) {
		s.answer(w, r, func(asked *request) decision {
			return check(r.Context(), s.consentd, asked, s.bidders, s.now())
		})
	})
	mux.HandleFunc("POST /openrtb2/contextual", func(w http.ResponseWriter, r *http.Request) {
		s.answer(w, r, func(*request) decision { return deny(s.bidders, reasonNotAsked) })
	})
	return mux
}

// answer handles a bid request. It reports the check latency in milliseconds in the Server-Timing
// header.
func (s *adserver) answer(w http.ResponseWriter, r *http.Request, decide func(*request) decision) {
	asked, err := readRequest(r.Body)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	began := time.Now()
	decided := decide(&asked)
	took := float64(time.Since(began)) / float64(time.Millisecond)

	response, err := s.auction(asked.BidRequest, decided)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Server-Timing", "consentd;dur="+strconv.FormatFloat(took, 'f', 4, 64))
	if err := json.NewEncoder(w).Encode(response); err != nil {
		slog.Debug("failed to write the response", "why", err)
	}
}
