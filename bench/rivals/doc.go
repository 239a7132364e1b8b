// Package rivals compares consentd with other servers and libraries: see docs/alternatives.md. It
// is a separate module, so that they don't become dependencies of programs that import consentd.
package rivals
