// Package demo provides helpers for the example demos. It runs local servers and measures their
// latency.
package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/internal/lib/localserver"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// Main runs a demo that prints to out. The context is canceled on interrupt or when stdout is
// closed. In those cases, and on any other failure, Main exits with code 1.
func Main(run func(ctx context.Context, out io.Writer) error) {
	signal.Ignore(syscall.SIGPIPE) // so that writes to a closed pipe return an error
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM,
		syscall.SIGHUP)
	ctx, cancel := context.WithCancelCause(ctx)
	err := run(ctx, output{os.Stdout, cancel})
	if ctx.Err() != nil {
		err = context.Cause(ctx) // report the signal, not the error that it caused
	}
	cancel(nil)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "demo:", err)
		os.Exit(1)
	}
}

// output is a writer that cancels the demo's context when a write fails.
type output struct {
	io.Writer
	failed context.CancelCauseFunc
}

func (o output) Write(text []byte) (int, error) {
	n, err := o.Writer.Write(text)
	if err != nil {
		o.failed(err)
	}
	return n, err
}

// Times is a list of latency samples.
type Times []time.Duration

// Percentile returns the given percentile, or 0 without samples.
func (t Times) Percentile(percent int) time.Duration {
	if len(t) == 0 {
		return 0
	}
	sorted := slices.Sorted(slices.Values(t))
	return sorted[(len(sorted)-1)*percent/100]
}

// Milliseconds returns a duration as a number of milliseconds.
func Milliseconds(d time.Duration) string {
	return fmt.Sprintf("%.3f", float64(d)/float64(time.Millisecond))
}

// Timing holds a request's start time, total latency and check latency.
type Timing struct {
	Sent         time.Time
	Whole, Check time.Duration
}

// Send sends a request, and returns the body of a successful response. The check's duration comes
// from the Server-Timing header, such as "consentd;dur=0.0123", and is 0 without it.
func Send(request *http.Request) (body []byte, t Timing, err error) {
	t.Sent = time.Now()
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, t, err
	}
	body, err = io.ReadAll(response.Body)
	t.Whole = time.Since(t.Sent)
	if err := errors.Join(err, response.Body.Close()); err != nil {
		return nil, t, err
	}
	if response.StatusCode >= http.StatusMultipleChoices {
		return nil, t, fmt.Errorf("%s returned %s: %s", request.URL, response.Status, body)
	}
	if _, number, found := strings.Cut(response.Header.Get("Server-Timing"), "dur="); found {
		t.Check, err = time.ParseDuration(number + "ms")
	}
	return body, t, err
}

// StartTimeout is the maximum time to wait for a server to become ready.
const StartTimeout = time.Minute

// Servers are programs that run until the demo ends.
type Servers struct {
	Dir     string // temporary directory for the servers' files
	started []*Server
}

// Server is a running program.
type Server struct {
	*localserver.Process
	Running context.Context // canceled when the process exits
	URL     string          // set by StartHTTP
}

// NewServers creates the servers' temporary directory. The caller must call Close.
func NewServers() (*Servers, error) {
	dir, err := os.MkdirTemp("", "consentd-demo-")
	return &Servers{Dir: dir}, err
}

// Socket returns the address of a unix socket in the directory.
func (s *Servers) Socket(name string) string {
	return "unix://" + filepath.Join(s.Dir, name+".sock")
}

// Start starts a program.
func (s *Servers) Start(ctx context.Context, program string, args ...string) (*Server, error) {
	name := fmt.Sprintf("%d-%s", len(s.started)+1, filepath.Base(program))
	p := localserver.New(s.Dir, name, program, args...)
	if err := p.Start(); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		<-p.Ended()
		cancel(fmt.Errorf("%s has ended", program))
	}()
	server := &Server{Process: p, Running: ctx}
	s.started = append(s.started, server)
	return server, nil
}

// StartReplica starts consentd with a policy, records the initial events, and returns its address.
func (s *Servers) StartReplica(
	ctx context.Context, consentd, policy string, events []*consentv1.Event,
) (replica *Server, addr string, err error) {
	addr = s.Socket("replica")
	replica, err = s.Start(ctx, consentd, "serve", "--data-dir", filepath.Join(s.Dir, "data"),
		"--listen", addr, "--ops-listen", "127.0.0.1:0", "--log-level", "warn",
		"--policy", policy)
	if err != nil {
		return nil, "", err
	}
	ctx, cancel := context.WithTimeout(replica.Running, StartTimeout)
	defer cancel()
	// Discard warnings about opt-outs of unknown ids, which are intended here.
	c, err := client.Dial(ctx, addr, client.WithLogger(slog.New(slog.DiscardHandler)))
	if err != nil {
		return nil, "", errors.Join(context.Cause(ctx), err)
	}
	defer c.Close()
	const atOnce = 500
	for some := range slices.Chunk(events, atOnce) {
		if _, err := c.Write(ctx, &consentv1.WriteEventsRequest{Events: some}); err != nil {
			return nil, "", err
		}
	}
	return replica, addr, nil
}

// StartHTTP starts a program on a free port, and waits until it prints its address, as in
// "listening on http://127.0.0.1:8080".
func (s *Servers) StartHTTP(ctx context.Context, program string, args ...string) (*Server, error) {
	server, err := s.Start(ctx, program, append(args, "--listen", "127.0.0.1:0")...)
	if err != nil {
		return nil, err
	}
	err = server.Wait(server.Running, func() bool {
		_, printed, _ := strings.Cut(server.Log(), "listening on ")
		server.URL, _, _ = strings.Cut(printed, "\n")
		return server.URL != ""
	})
	return server, err
}

// Close stops the servers in reverse order and removes their files. If failure is non-nil, Close
// returns it with the server logs appended.
func (s *Servers) Close(failure error) error {
	for _, server := range slices.Backward(s.started) {
		server.Stop()
		if failure != nil {
			failure = fmt.Errorf("%w\n\nThe log of %s:\n%s", failure, server.Name, server.Log())
		}
	}
	return errors.Join(failure, os.RemoveAll(s.Dir))
}
