// Package tcf reads the consent strings of ad requests: TC strings of the IAB's Transparency and
// Consent Framework, and the Global Privacy Platform's strings with sections for the EU, Canada and
// the states of the US.
//
// Strings are read in place: parsing and every question allocate nothing. Parse checks the whole
// string, so the methods of its result can't fail. What a string doesn't say reads as refused.
//
// The package decides nothing by itself about a person who opted out elsewhere: see package
// consent.
package tcf
