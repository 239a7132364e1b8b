package simulate

import (
	"fmt"
	"strings"
)

// The shop's permanent permissions.
const (
	ads             = "ads"
	recommendations = "recommendations"
	newsletter      = "newsletter/email"
	offers          = "offers/push"
	orders          = "orders/email"
	partners        = "partners"
)

// bannerPermissions are the permissions that the banner asks for.
var bannerPermissions = []string{ads, recommendations}

const (
	// bannerLifetime is the banner's expires_after. Policies count a month as 30 days.
	bannerLifetime = 13 * 30 * oneDay
	// policyDays is the number of days between policy versions.
	policyDays = 30
)

const permanentPolicy = `
tcf: {vendor: 755, consent: [1, 3, 4, 5, 6]}
purposes:
  ads:
    bases: [consent]
    profiling_for_marketing: true
    terminal_equipment: true
    gpc: objection
    expires_after: 13mo
    tcf: [1, 3, 4]
  recommendations:
    bases: [consent]
    profiling_for_marketing: true
    terminal_equipment: true
    gpc: objection
    expires_after: 13mo
    tcf: [1, 5, 6]
  newsletter:
    bases: [consent]
    direct_marketing: true
    double_opt_in: true
    channels: {email: }
  offers:
    bases: [consent]
    direct_marketing: true
    channels: {push: }
  orders:
    bases: [contract]
    direct_marketing: false
    necessary_for_contract: true
    channels: {email: }
  partners:
    bases: [consent]
`

// topicPrefix is the prefix of topic names. Topics are short-lived permissions: each policy version
// adds one and removes the oldest.
const topicPrefix = "topic"

// offeredTopics is the number of topics on the preferences page.
const offeredTopics = 4

// newestTopics returns up to count of the most recent topics as of day, oldest first.
func newestTopics(day, count int) (names []string) {
	newest := day / policyDays
	for number := max(0, newest-count+1); number <= newest; number++ {
		names = append(names, fmt.Sprint(topicPrefix, number))
	}
	return names
}

// policyOf returns the policy for the given day. A retired topic is kept for one more version,
// because delayed events may still refer to it.
func policyOf(day int) string {
	var document strings.Builder
	document.WriteString(permanentPolicy)
	for _, name := range newestTopics(day, offeredTopics+1) {
		fmt.Fprintf(&document, "  %s:\n    bases: [consent]\n", name)
	}
	return document.String()
}
