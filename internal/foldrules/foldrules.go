// Package foldrules defines the newest consent.Rules version that changed how events are folded
// into records. Later versions change only how commands are applied, so upgrading to them doesn't
// refold any record.
package foldrules

// Newest equals consent.EighthRules. It is untyped to avoid an import cycle with package consent.
const Newest = 7
