// Package foldrules defines the newest consent.Rules version that changed how events are folded
// into records. Later versions change only how commands are applied, so upgrading to them doesn't
// refold any record.
package foldrules

// Newest is the number of consent.EighthRules. It is untyped, because package consent imports it.
const Newest = 7
