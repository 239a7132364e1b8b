//go:build !linux

// Scale measures the operations of a cluster at production size. It runs only on Linux.
package main

import "log"

func main() { log.Fatal("bench-scale reads the replicas' usage from /proc: run it on Linux") }
