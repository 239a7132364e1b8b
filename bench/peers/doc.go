// Package peers compares consentd with authorization servers: see ../results/README.md. It is a
// separate module, because building them takes ten minutes.
package peers
