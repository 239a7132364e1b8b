// Package tcf reads the consent strings of ad requests: TC strings of the IAB's Transparency and
// Consent Framework, and the Global Privacy Platform's strings with sections for the EU, Canada and
// the states of the US.
//
// Strings are read in place, so parsing and lookups don't allocate. Parse validates the whole
// string, so the methods of its result can't fail. Anything that a string omits reads as refused.
//
// The package doesn't consider opt-outs that were recorded elsewhere: see package consent.
//
// This package is frozen: its released names keep working, but it gets no additions. New programs
// should use package client.
package tcf
