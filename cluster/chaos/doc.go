// Package chaos injects faults into clusters, records the calls of clients, and checks the history
// afterwards, as Jepsen does. Its own tests run real processes, and the tests of package cluster
// run replicas in one process. They share a load that records every call, plans of faults that a
// seed reproduces, network links that can be cut and slowed in each direction, and checkers that
// check the history.
//
// The program doesn't use this package.
package chaos
