package console

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/consentd/consentd/client"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

const (
	// statusTimeout is the overall timeout for the cluster status. replicaTimeout applies to each
	// attempt, so that an unresponsive replica is skipped.
	statusTimeout  = 2500 * time.Millisecond
	replicaTimeout = time.Second
	// expiryNotice is how long before its expiry a certificate is flagged. Replicas start warning
	// at the same time.
	expiryNotice = 14 * 24 * time.Hour
)

// clusterData is the template data for the cluster page.
type clusterData struct {
	*consentv1.GetClusterStatusResponse // nil if no replica is ready
	AsOf, Leads                         string
	Servers                             string // addresses that the console dials
	Flags                               string // flags for the suggested commands
	Voters                              int
	Replicas, Failing, Expiring         []replicaData
	Unreached                           bool // all failing replicas are unreachable
	Load                                *loadData
}

// replicaData is a member with formatted times. Unset times are empty.
type replicaData struct {
	*consentv1.Member
	Since, Certificate string
	IsSinceBefore      bool // the replica may have been unhealthy before Since
}

// showCluster shows the members as one replica sees them.
func showCluster(r *request) error {
	now := time.Now()
	caller := r.session.client
	data := clusterData{
		AsOf:    now.In(r.console.o.Zone).Format(time.TimeOnly),
		Servers: r.console.o.Servers,
		Flags:   r.console.o.CommandFlags,
	}

	status, err := clusterStatus(r.Context(), caller)
	if isRefused(err) {
		return err
	}

	// The plots are shown even if no replica answers.
	if samples := r.console.history.record(status, now); len(samples) > 0 {
		data.Load = &loadData{
			Since:  r.clock(samples[0].at),
			Until:  r.clock(samples[len(samples)-1].at),
			Checks: r.plot(samples, now, func(s loadSample) float64 { return s.checks }),
			Latency: r.plot(samples, now, func(s loadSample) float64 { return s.p99 },
				func(s loadSample) float64 { return s.p50 }),
			Memory: r.plot(samples, now, func(s loadSample) float64 { return s.memory }),
		}
	}
	if err != nil {
		return r.render(http.StatusOK, "cluster", data)
	}

	r.console.history.poll(r.console.closed,
		func(ctx context.Context) (*consentv1.GetClusterStatusResponse, error) {
			return clusterStatus(ctx, caller)
		})
	r.describeMembers(&data, status, now)
	return r.render(http.StatusOK, "cluster", data)
}

// describeMembers fills in the replicas, and lists those that need attention.
func (r *request) describeMembers(
	data *clusterData, status *consentv1.GetClusterStatusResponse, now time.Time,
) {
	data.GetClusterStatusResponse = status
	data.Leads = r.moment(status.GetLeadsSince())
	data.Unreached = true

	// A replica that failed the leader's first health check may have been unhealthy earlier.
	afterFirstCheck := status.GetLeadsSince().GetSeconds() + 3

	for _, member := range status.GetMembers() {
		expiry := firstExpiry(member)
		replica := replicaData{
			Member:        member,
			Since:         r.moment(member.GetUnhealthySince()),
			Certificate:   r.moment(expiry),
			IsSinceBefore: member.GetUnhealthySince().GetSeconds() < afterFirstCheck,
		}
		data.Replicas = append(data.Replicas, replica)

		if member.GetRole() != consentv1.MemberRole_MEMBER_ROLE_LEARNER {
			data.Voters++
		}
		if !member.GetHealthy() {
			data.Failing = append(data.Failing, replica)
			data.Unreached = data.Unreached && !member.GetAnswered()
		}
		if expiry != nil && expiry.AsTime().Before(now.Add(expiryNotice)) {
			data.Expiring = append(data.Expiring, replica)
		}
	}
}

// firstExpiry returns the earlier expiry of a replica's two certificates, or nil if it has none.
func firstExpiry(member *consentv1.Member) *timestamppb.Timestamp {
	api, peer := member.GetCertificateExpires(), member.GetPeerCertificateExpires()
	if api == nil || (peer != nil && peer.GetSeconds() < api.GetSeconds()) {
		return peer
	}
	return api
}

// clusterStatus fetches the cluster status, trying the replicas in turn.
func clusterStatus(
	ctx context.Context, c *client.Client,
) (status *consentv1.GetClusterStatusResponse, err error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	err = c.Retry(ctx, func(ctx context.Context) (err error) {
		ctx, cancel := context.WithTimeout(ctx, replicaTimeout)
		defer cancel()
		status, err = consentv1.NewClusterServiceClient(c.Conn()).GetClusterStatus(ctx,
			&consentv1.GetClusterStatusRequest{})
		return err
	})
	return status, err
}

// isRefused reports whether err means that the client is unauthorized or closed.
func isRefused(err error) bool {
	return errors.Is(err, client.ErrPermissionDenied) || errors.Is(err, client.ErrUnauthenticated) ||
		errors.Is(err, client.ErrClosed)
}

// moment formats a timestamp. It returns "" for nil.
func (r *request) moment(at *timestamppb.Timestamp) string {
	if at == nil {
		return ""
	}
	return at.AsTime().In(r.console.o.Zone).Format(
		[]string{"2 Jan 2006, 15:04", "2.1.2006, 15:04"}[r.language])
}

const (
	historyLength  = time.Hour
	sampleInterval = 30 * time.Second
)

// loadSample is the cluster's load at one time. Missing values are 0.
type loadSample struct {
	at       time.Time
	checks   float64 // checks per second, summed over all replicas
	p50, p99 float64 // latency of the slowest replica, in milliseconds
	memory   float64 // highest memory use of any replica, in percent of its limit
}

// loadHistory stores the last hour of load samples. The zero value is empty.
type loadHistory struct {
	mutex   sync.Mutex
	samples []loadSample // oldest first
	polls   bool
}

// record adds a load sample from status, and returns the samples of the last hour. It skips the
// sample if the previous one is too recent, or if no replica reports its load.
func (h *loadHistory) record(
	status *consentv1.GetClusterStatusResponse, now time.Time,
) []loadSample {
	sample, reported := loadSample{at: now}, false
	for _, m := range status.GetMembers() {
		load := m.GetLoad()
		reported = reported || load != nil
		sample.checks += load.GetChecksPerSecond()
		sample.p50 = max(sample.p50, milliseconds(load.GetCheckP50()))
		sample.p99 = max(sample.p99, milliseconds(load.GetCheckP99()))
		sample.memory = max(sample.memory,
			100*float64(m.GetMemoryBytes())/float64(max(m.GetMemoryLimitBytes(), 1)))
	}
	h.mutex.Lock()
	defer h.mutex.Unlock()
	h.samples = slices.DeleteFunc(h.samples, func(s loadSample) bool {
		return now.Sub(s.at) > historyLength
	})
	n := len(h.samples)
	if reported && (n == 0 || now.Sub(h.samples[n-1].at) > sampleInterval/2) {
		h.samples = append(h.samples, sample)
	}
	return slices.Clone(h.samples)
}

// poll records samples in the background until ctx is done, or the status callback fails because
// its session has ended. It does nothing if polling is already active.
func (h *loadHistory) poll(
	ctx context.Context, ask func(context.Context) (*consentv1.GetClusterStatusResponse, error),
) {
	h.mutex.Lock()
	defer h.mutex.Unlock()
	if h.polls {
		return
	}
	h.polls = true
	go func() {
		for {
			select {
			case <-time.After(sampleInterval):
			case <-ctx.Done():
				return
			}
			status, err := ask(ctx)
			if isRefused(err) {
				h.mutex.Lock()
				h.polls = false
				h.mutex.Unlock()
				return
			}
			h.record(status, time.Now())
		}
	}()
}

func milliseconds(d *durationpb.Duration) float64 { return d.AsDuration().Seconds() * 1000 }

// loadData contains the plots of the last hour.
type loadData struct {
	Since, Until            string
	Checks, Latency, Memory plotData
}

// plotData is a plot, with summary values for its first series.
type plotData struct {
	Now, Most   float64  // latest and peak values
	At          string   // time of the peak
	Top, Middle float64  // y-axis labels
	Lines       []string // SVG paths in a 600 by 180 area
}

func (r *request) clock(at time.Time) string { return at.In(r.console.o.Zone).Format("15:04") }

func (r *request) plot(
	samples []loadSample, now time.Time, figures ...func(loadSample) float64,
) (p plotData) {
	for _, s := range samples {
		if p.Now = figures[0](s); p.Now > p.Most {
			p.Most, p.At = p.Now, r.clock(s.at)
		}
	}
	p.Top = 0.01
	// Round the top of the y-axis up to the next of 0.02, 0.05, 0.1, 0.2 and so on.
	for i := 0; p.Top < p.Most; i++ {
		p.Top *= []float64{2, 2.5, 2}[i%3]
	}
	p.Middle = p.Top / 2
	for _, figure := range figures {
		var path strings.Builder
		var last time.Time
		for _, s := range samples {
			format := "L%.1f %.1f"
			if s.at.Sub(last) > 3*sampleInterval { // leave a gap where samples are missing
				format = "M%.1f %.1fh1" // a short stroke keeps an isolated sample visible
			}
			last = s.at
			fmt.Fprintf(&path, format, 600*(1-now.Sub(s.at).Seconds()/historyLength.Seconds()),
				180*(1-figure(s)/p.Top))
		}
		p.Lines = append(p.Lines, path.String())
	}
	return p
}
