package telemetry

import (
	"log/slog"
	"maps"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/ignoredsignals"
	"github.com/consentd/consentd/internal/lib/stripes"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/proto/wire"
	"github.com/consentd/consentd/server/internal/convert"
	"github.com/prometheus/client_golang/prometheus"
)

const (
	maxCountedPermissions = 1024 // maximum number of permissions with their own series
	// otherPermissions is the label shared by permissions beyond maxCountedPermissions. It can't
	// collide with a valid permission name.
	otherPermissions = "(other)"
	maxReasons       = 64 // upper bound on the number of reasons
)

// Decisions counts decisions by permission and reason. Counting takes a lookup in a
// copy-on-write map and an atomic addition. The zero value is ready for use.
type Decisions struct {
	byPermission atomic.Pointer[map[string]*reasonCounts]
	adding       sync.Mutex
}

// reasonCounts are striped, because all CPUs may count the same permission.
type reasonCounts [1 << countStripeBits][maxReasons]atomic.Uint64

const countStripeBits = 4

// Tally counts the decisions of one goroutine by reason. A batch adds its tally at once, which is
// faster than an atomic addition for each decision.
type Tally [maxReasons]uint64

// Add counts a decision.
func (t *Tally) Add(r consent.Reason) { t[int(r)%maxReasons]++ }

// Add counts a decision. The permission must be declared in a policy.
func (d *Decisions) Add(permission string, r consent.Reason) {
	d.forPermission(permission).add(r, 1)
}

// AddTally counts the decisions in a tally. An empty tally creates no series, so its permission
// needn't be declared.
func (d *Decisions) AddTally(permission string, tally *Tally) {
	var counts *reasonCounts
	for reason, n := range tally {
		if n == 0 {
			continue
		}
		if counts == nil {
			counts = d.forPermission(permission)
		}
		counts.add(consent.Reason(reason), n)
	}
}

func (c *reasonCounts) add(r consent.Reason, n uint64) {
	c[stripes.Own(countStripeBits)][int(r)%maxReasons].Add(n)
}

// byReason returns the count for each reason, summed over all stripes.
func (c *reasonCounts) byReason() (sums Tally) {
	for stripe := range c {
		for reason := range sums {
			sums[reason] += c[stripe][reason].Load()
		}
	}
	return sums
}

// snapshot returns the current map, which must not be changed.
func (d *Decisions) snapshot() map[string]*reasonCounts {
	if known := d.byPermission.Load(); known != nil {
		return *known
	}
	return nil
}

// forPermission returns the counters for a declared permission.
func (d *Decisions) forPermission(permission string) *reasonCounts {
	if counts := d.snapshot()[permission]; counts != nil {
		return counts
	}
	return d.addPermission(permission)
}

// addPermission is the slow path of forPermission. It adds an entry to the copy-on-write map.
func (d *Decisions) addPermission(permission string) *reasonCounts {
	d.adding.Lock()
	defer d.adding.Unlock()

	known := d.snapshot()
	if len(known) >= maxCountedPermissions {
		permission = otherPermissions
	}

	// A concurrent call may have already added the permission.
	if counts := known[permission]; counts != nil {
		return counts
	}

	grown := make(map[string]*reasonCounts, len(known)+1)
	maps.Copy(grown, known)
	counts := new(reasonCounts)
	grown[strings.Clone(permission)] = counts // the name may alias a request buffer
	d.byPermission.Store(&grown)
	return counts
}

// total returns the number of decisions since the start.
func (d *Decisions) total() (n uint64) {
	for _, counts := range d.snapshot() {
		for _, decisions := range counts.byReason() {
			n += decisions
		}
	}
	return n
}

var decisionsDesc = prometheus.NewDesc("consentd_decisions_total",
	"Total number of decisions, by decision, reason and permission.", []string{
		"decision", "reason", "permission",
	}, nil)

// Describe implements prometheus.Collector.
func (d *Decisions) Describe(descs chan<- *prometheus.Desc) { descs <- decisionsDesc }

// Collect implements prometheus.Collector.
func (d *Decisions) Collect(metrics chan<- prometheus.Metric) {
	d.collect(metrics, decisionsDesc)
}

// collect emits the nonzero counters, labeled by decision, reason, permission and any extra label
// values.
func (d *Decisions) collect(
	metrics chan<- prometheus.Metric, desc *prometheus.Desc, further ...string,
) {
	for permission, counts := range d.snapshot() {
		for i, n := range counts.byReason() {
			if n == 0 {
				continue
			}
			reason := consent.Reason(i)
			labels := append([]string{decisionLabel(reason.Allows()), reason.String(), permission},
				further...)
			metrics <- prometheus.MustNewConstMetric(desc, prometheus.CounterValue, float64(n),
				labels...)
		}
	}
}

func decisionLabel(allowed bool) string {
	return strings.TrimPrefix(convert.Decision(allowed).String(), "DECISION_")
}

// IgnoredSignals counts and logs the answers that ignored a privacy signal in the request.
type IgnoredSignals struct {
	log    *slog.Logger
	counts ignoredsignals.Counter
}

// NewIgnoredSignals returns a counter that logs its warnings to a logger.
func NewIgnoredSignals(log *slog.Logger) *IgnoredSignals { return &IgnoredSignals{log: log} }

// Add counts the privacy signals that were sent with a check but ignored in its results.
func (c *IgnoredSignals) Add(t *policy.Tenant, results []wire.Result) {
	for i := range results {
		if r := &results[i]; r.IgnoredSignals != 0 {
			c.counts.Add(c.log, t.Name, r.Permission, r.IgnoredSignals)
		}
	}
}

// WarnOfVendors logs a warning, once, if a check lists vendors but the tenant has no vendor
// registrations. sent may be nil.
func (c *IgnoredSignals) WarnOfVendors(t *policy.Tenant, sent *wire.Signals) {
	if sent != nil && len(sent.Vendors) > 0 {
		c.counts.WarnOfVendors(c.log, t)
	}
}

var ignoredDesc = prometheus.NewDesc("consentd_ignored_signals_total",
	"Total number of answers that ignored a consent string or Global Privacy Control because the "+
		"policy has no key for it, by tenant, permission and signal.",
	[]string{"tenant", "permission", "signal"}, nil)

// Describe implements prometheus.Collector.
func (c *IgnoredSignals) Describe(descs chan<- *prometheus.Desc) { descs <- ignoredDesc }

// Collect implements prometheus.Collector.
func (c *IgnoredSignals) Collect(metrics chan<- prometheus.Metric) {
	for key, n := range c.counts.All() {
		metrics <- prometheus.MustNewConstMetric(ignoredDesc, prometheus.CounterValue, float64(n),
			key.Tenant, key.Permission, key.Signal.String())
	}
}

// Comparisons counts the outcomes of shadow-mode comparisons. The zero value is ready for use.
type Comparisons struct {
	allowed, denied Decisions // split by the application's decision
	unanswered      atomic.Uint64
}

// Add counts one comparison, given the application's decision and consentd's reason.
func (c *Comparisons) Add(ownAllows bool, permission string, r consent.Reason) {
	if ownAllows {
		c.allowed.Add(permission, r)
	} else {
		c.denied.Add(permission, r)
	}
}

// AddUnanswered counts n comparisons for which consentd returned no decision.
func (c *Comparisons) AddUnanswered(n uint64) { c.unanswered.Add(n) }

var (
	comparisonsDesc = prometheus.NewDesc("consentd_comparisons_total",
		"Total number of shadow-mode comparisons, by decision, reason, permission and the "+
			"application's own decision.", []string{
			"decision", "reason", "permission", "own",
		}, nil)
	unansweredDesc = prometheus.NewDesc("consentd_comparisons_unanswered_total",
		"Total number of shadow-mode comparisons for which consentd had no decision.",
		nil, nil)
)

// Describe implements prometheus.Collector.
func (c *Comparisons) Describe(descs chan<- *prometheus.Desc) {
	descs <- comparisonsDesc
	descs <- unansweredDesc
}

// Collect implements prometheus.Collector.
func (c *Comparisons) Collect(metrics chan<- prometheus.Metric) {
	c.allowed.collect(metrics, comparisonsDesc, decisionLabel(true))
	c.denied.collect(metrics, comparisonsDesc, decisionLabel(false))
	metrics <- prometheus.MustNewConstMetric(unansweredDesc, prometheus.CounterValue,
		float64(c.unanswered.Load()))
}
