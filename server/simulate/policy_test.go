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
	// bannerLifetime is the banner's expires_after. A month of a policy has 30 days.
	bannerLifetime = 13 * 30 * oneDay
	// policyDays is the time between two versions of the policy.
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

// topicPrefix begins the name of a topic. Topics are permissions that come and go: each version of
// the policy adds a topic, and removes the oldest.
const topicPrefix = "topic"

// offeredTopics is the number of topics on the page of preferences.
const offeredTopics = 4

// newestTopics returns up to count topics of a day, oldest first.
func newestTopics(day, count int) (names []string) {
	newest := day / policyDays
	for number := max(0, newest-count+1); number <= newest; number++ {
		names = append(names, fmt.Sprint(topicPrefix, number))
	}
	return names
}

// policyOf returns the policy of a day. It keeps a topic that is no longer offered for one more
// version, because late events may still name it.
func policyOf(day int) string {
	var document strings.Builder
	document.WriteString(permanentPolicy)
	for _, name := range newestTopics(day, offeredTopics+1) {
		fmt.Fprintf(&document, "  %s:\n    bases: [consent]\n", name)
	}
	return document.String()
}
