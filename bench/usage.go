package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/consentd/consentd/bench/report"
	"github.com/consentd/consentd/client"
)

// usages is a snapshot of the cumulative resource usage of the generator and the servers.
type usages struct {
	at        time.Time
	generator float64 // CPU time in seconds
	servers   float64 // CPU time of all servers in seconds; NaN if it isn't known

	eachServer     []serverUsage // in the order of Options.Ops
	changeMessages uint64        // change stream messages received by the fleet's caches
}

// serverUsage holds values from a server's /metrics. An unknown value is NaN.
type serverUsage struct {
	at            time.Time
	cpuSeconds    float64
	followers     float64
	residentBytes float64
}

// coresSince returns the mean CPU use since an earlier reading, or NaN if it isn't known.
func (u serverUsage) coresSince(before serverUsage) float64 {
	if hasRestarted := u.cpuSeconds < before.cpuSeconds; hasRestarted {
		return math.NaN()
	}
	return (u.cpuSeconds - before.cpuSeconds) / u.at.Sub(before.at).Seconds()
}

func newUsage(seconds float64, units uint64) report.Usage {
	return report.Usage{CPUSeconds: seconds, PerUnit: ratio(1e6*seconds, float64(units))}
}

// usages reads CPU times from the servers' /metrics, with a short timeout in case a server is down.
func (l *load) usages(ctx context.Context) usages {
	u := usages{
		at:        time.Now(),
		generator: processCPU().Seconds(),
		servers:   time.Duration(l.killedCPU.Load()).Seconds(),
	}
	if l.fleet != nil {
		u.changeMessages = l.fleet.ChangeMessages()
	}
	if len(l.o.Ops) == 0 {
		u.servers = math.NaN()
	}

	for _, address := range l.o.Ops {
		server, err := l.readServerUsage(ctx, address)
		isFirstFailure := err != nil && !math.IsNaN(u.servers)
		if isFirstFailure {
			l.o.Message("failed to read the CPU time of %s: %v", address, err)
		}
		u.servers += server.cpuSeconds
		u.eachServer = append(u.eachServer, server)
	}
	return u
}

// readServerUsage reads a server's /metrics. It returns an error if the CPU time is unknown.
func (l *load) readServerUsage(ctx context.Context, address string) (u serverUsage, err error) {
	page, errFetch := fetch(ctx, l.o.Conn, 2*time.Second, opsURL(address)+"/metrics")
	if errFetch != nil {
		page = nil // a partial response may end in a truncated value
	}

	u.at = time.Now()
	u.cpuSeconds, err = metricValue(string(page), "process_cpu_seconds_total")
	u.followers, _ = metricValue(string(page), "consentd_change_readers")
	u.residentBytes, _ = metricValue(string(page), "process_resident_memory_bytes")
	return u, errors.Join(errFetch, err)
}

// metricValue returns the value of a metric without labels, or NaN and an error.
func metricValue(page, name string) (float64, error) {
	_, rest, _ := strings.Cut(page, "\n"+name+" ")
	text, _, _ := strings.Cut(rest, "\n")
	value, err := strconv.ParseFloat(text, 64)
	if err != nil {
		return math.NaN(), err
	}
	return value, nil
}

func opsURL(address string) string {
	if strings.Contains(address, "://") {
		return strings.TrimSuffix(address, "/")
	}
	return "http://" + address
}

// profile saves each server's CPU profile for the measured window in dir, followed by a heap
// profile. File names are numbered from the second run on. The result is sent on the returned
// channel. Canceling ctx aborts profiling, but its deadline is ignored, because it coincides with
// the end of the window.
func (l *load) profile(ctx context.Context, dir string, over time.Duration) chan error {
	name := l.scenario.Name
	if n := l.profileCount.Add(1); n > 1 {
		name += fmt.Sprintf("-%d", n)
	}

	within, cancel := context.WithCancel(context.WithoutCancel(ctx))
	interrupted := context.AfterFunc(ctx, func() {
		if errors.Is(ctx.Err(), context.Canceled) {
			cancel()
		}
	})

	done := make(chan error, 1)
	go func() {
		defer cancel()
		defer interrupted()

		var all errgroup.Group
		for i, address := range l.o.Ops {
			path := filepath.Join(dir, fmt.Sprintf("%s-server%d", name, i+1))
			all.Go(func() error { return l.saveProfiles(within, address, dir, path, over) })
		}
		done <- all.Wait()
	}()
	return done
}

// saveProfiles fetches one server's profiles into dir. path is the files' common prefix.
func (l *load) saveProfiles(
	ctx context.Context, address, dir, path string, over time.Duration,
) error {
	pprof := opsURL(address) + "/debug/pprof/"
	seconds := max(1, int(over.Seconds()))

	for _, profile := range []struct{ page, file string }{
		{fmt.Sprintf("profile?seconds=%d", seconds), ".cpu.pprof"},
		{"heap", ".heap.pprof"},
	} {
		text, err := fetch(ctx, l.o.Conn, over+10*time.Second, pprof+profile.page)
		if err != nil {
			return err
		}
		if err := os.MkdirAll(dir, 0o750); err != nil {
			return err
		}
		if err := os.WriteFile(path+profile.file, text, 0o644); err != nil {
			return err
		}
	}
	return nil
}

// fetch returns the response body from a server's ops endpoint.
func fetch(
	ctx context.Context, conn client.ConnOptions, within time.Duration, url string,
) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}

	// With authentication, a non-loopback ops address requires TLS and a token, like the API.
	sender := http.DefaultClient
	if request.URL.Scheme == "https" && conn.TLS != nil {
		transport := &http.Transport{TLSClientConfig: conn.TLS, DisableKeepAlives: true}
		sender = &http.Client{Transport: transport}
		if err := addToken(request, conn); err != nil {
			return nil, err
		}
	}

	reply, err := sender.Do(request)
	if err != nil {
		return nil, err
	}
	defer reply.Body.Close() //nolint:errcheck // read-only
	switch {
	case reply.StatusCode == http.StatusNotFound && strings.Contains(url, "/debug/pprof/"):
		return nil, fmt.Errorf("%s: profiling is disabled: start the server with --pprof", url)
	case reply.StatusCode == http.StatusBadRequest && request.URL.Scheme == "http":
		return nil, fmt.Errorf("%s: %s: use https:// if authentication is "+
			"enabled", url, reply.Status)
	case reply.StatusCode != http.StatusOK:
		return nil, fmt.Errorf("%s: %s", url, reply.Status)
	}
	return io.ReadAll(reply.Body)
}

// addToken adds conn's token, if any, to request.
func addToken(request *http.Request, conn client.ConnOptions) error {
	if conn.TokenFile == "" {
		if conn.Token != "" {
			request.Header.Set("Authorization", "Bearer "+conn.Token)
		}
		return nil
	}

	headers, err := client.TokenCredentials(conn.TokenFile).GetRequestMetadata(request.Context())
	for name, value := range headers {
		request.Header.Set(name, value)
	}
	return err
}
