//go:build race

package client

import "runtime"

// The race detector crashes if two timers of one synctest bubble fire in parallel
// (https://go.dev/issue/78156). It still finds races on one CPU, because it tracks happens-before
// relations.
func init() { runtime.GOMAXPROCS(1) }
