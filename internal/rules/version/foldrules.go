// Package foldrules defines the range of consent.Rules versions by which this build folds events
// into records. The constants are untyped to avoid an import cycle with package consent.
package version

const (
	// OldestFold is the version that introduced the last release's fold, version.EighthRules. Commands
	// from this version on have exactly the result that they had in their release. Earlier versions
	// are called outdated, and their data is migrated.
	OldestFold = 7

	// NewestFold is the last version that changed the fold, version.EighthRules. Later versions change
	// only how commands are applied, so upgrading to them doesn't refold any record.
	NewestFold = 7
)
