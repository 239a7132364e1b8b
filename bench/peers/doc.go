// Package peers compares consentd with authorization servers: see docs/alternatives.md. It is a
// separate module, because building them takes ten minutes.
package peers
