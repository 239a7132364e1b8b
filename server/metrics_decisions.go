package server

import (
	"maps"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/ignoredsignals"
	"github.com/consentd/consentd/internal/stripes"
	"github.com/consentd/consentd/server/internal/convert"
	"github.com/prometheus/client_golang/prometheus"
)

const (
	maxCountedPermissions = 1024 // so many permissions get their own series
	// otherPermissions is the label of all further permissions. It isn't a valid permission name.
	otherPermissions = "(other)"
	maxReasons       = 64 // more than exist
)

// decisionCounts counts decisions by permission and reason. The labels come from policies, never
// from callers. Counting takes a lookup in a copy-on-write map and an atomic addition. The metrics
// are built when they are collected.
type decisionCounts struct {
	byPermission atomic.Pointer[map[string]*reasonCounts]
	adding       sync.Mutex
}

// reasonCounts are striped, because all processors may answer for the same permission.
type reasonCounts [1 << countStripeBits][maxReasons]atomic.Uint64

const countStripeBits = 4

// countAll adds a count for each reason. The permission isn't registered if all of them are zero.
func (d *decisionCounts) countAll(permission string, byReason *[maxReasons]uint64) {
	var counts *reasonCounts
	for reason, n := range byReason {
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

// byReason returns the sums of the stripes.
func (c *reasonCounts) byReason() (sums [maxReasons]uint64) {
	for stripe := range c {
		for reason := range sums {
			sums[reason] += c[stripe][reason].Load()
		}
	}
	return sums
}

// snapshot returns the current map, which must not be changed.
func (d *decisionCounts) snapshot() map[string]*reasonCounts {
	if known := d.byPermission.Load(); known != nil {
		return *known
	}
	return nil
}

// forPermission returns the counts of a permission that a policy declares.
func (d *decisionCounts) forPermission(permission string) *reasonCounts {
	if counts := d.snapshot()[permission]; counts != nil {
		return counts
	}
	return d.addPermission(permission)
}

// addPermission is the slow path of forPermission: it replaces the map by a larger copy.
func (d *decisionCounts) addPermission(permission string) *reasonCounts {
	d.adding.Lock()
	defer d.adding.Unlock()

	known := d.snapshot()
	if len(known) >= maxCountedPermissions {
		permission = otherPermissions
	}

	// Another call may have added the permission meanwhile.
	if counts := known[permission]; counts != nil {
		return counts
	}

	grown := make(map[string]*reasonCounts, len(known)+1)
	maps.Copy(grown, known)
	counts := new(reasonCounts)
	grown[strings.Clone(permission)] = counts // it may share memory with a request
	d.byPermission.Store(&grown)
	return counts
}

// total returns the number of decisions since the start.
func (d *decisionCounts) total() (n uint64) {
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

func (d *decisionCounts) Describe(descs chan<- *prometheus.Desc) { descs <- decisionsDesc }

func (d *decisionCounts) Collect(metrics chan<- prometheus.Metric) {
	d.collect(metrics, decisionsDesc)
}

// collect sends a metric with the labels decision, reason and permission, and further labels.
func (d *decisionCounts) collect(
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

// ignoredCounts counts the answers that ignored a signal of their question.
type ignoredCounts struct{ ignoredsignals.Counter }

var ignoredDesc = prometheus.NewDesc("consentd_ignored_signals_total",
	"Total number of answers that ignored a consent string or Global Privacy Control because the "+
		"policy has no key for it, by tenant, permission and signal.",
	[]string{"tenant", "permission", "signal"}, nil)

func (c *ignoredCounts) Describe(descs chan<- *prometheus.Desc) { descs <- ignoredDesc }

func (c *ignoredCounts) Collect(metrics chan<- prometheus.Metric) {
	for key, n := range c.All() {
		metrics <- prometheus.MustNewConstMetric(ignoredDesc, prometheus.CounterValue, float64(n),
			key.Tenant, key.Permission, key.Signal.String())
	}
}

// comparisonCounts counts the decisions on questions that applications have decided themselves.
type comparisonCounts struct {
	byOwn      map[bool]*decisionCounts // by the application's own decision
	unanswered atomic.Uint64
}

var (
	comparisonsDesc = prometheus.NewDesc("consentd_comparisons_total",
		"Total number of decisions on questions that applications have decided themselves, by "+
			"decision, reason, permission and the application's own decision.", []string{
			"decision", "reason", "permission", "own",
		}, nil)
	unansweredDesc = prometheus.NewDesc("consentd_comparisons_unanswered_total",
		"Total number of own decisions of applications that consentd had no decision for.",
		nil, nil)
)

func (c *comparisonCounts) Describe(descs chan<- *prometheus.Desc) {
	descs <- comparisonsDesc
	descs <- unansweredDesc
}

func (c *comparisonCounts) Collect(metrics chan<- prometheus.Metric) {
	for own, counts := range c.byOwn {
		counts.collect(metrics, comparisonsDesc, decisionLabel(own))
	}
	metrics <- prometheus.MustNewConstMetric(unansweredDesc, prometheus.CounterValue,
		float64(c.unanswered.Load()))
}
