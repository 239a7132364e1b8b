// Package rivals compares consentd with other cache and TCF libraries: see bench/results/README.md.
// It is a separate module, so that they don't become dependencies of programs that import consentd.
package rivals
