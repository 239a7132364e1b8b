// Package foldrules names the last version of consent.Rules that changed the fold. Later versions
// change only how commands are applied. No record names them, so an upgrade to them refolds
// nothing.
package foldrules

// Newest is the number of consent.EighthRules. It is untyped, because package consent imports it.
const Newest = 7
