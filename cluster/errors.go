package cluster

import (
	"github.com/consentd/consentd/cluster/internal/clock"
	"github.com/consentd/consentd/cluster/internal/datadir"
	"github.com/consentd/consentd/cluster/internal/election"
	"github.com/consentd/consentd/cluster/internal/membership"
	"github.com/consentd/consentd/cluster/internal/membership/bootstrap"
	"github.com/consentd/consentd/cluster/internal/peernet"
)

var (
	// ErrDataDir is returned by New, Start and Open when the data directory belongs to another
	// program or node, is in use, or is damaged. The message suggests a fix.
	ErrDataDir = datadir.ErrUnusable
	// ErrPseudonymKey is returned when the key file is missing, is unreadable, or belongs to
	// another cluster. The message suggests a fix.
	ErrPseudonymKey = datadir.ErrKeyUnusable
	// ErrNotLeading is the cause of failed writes and freshness proofs when this replica isn't the
	// leader.
	ErrNotLeading = election.ErrNotLeading
	// ErrClock is the cause of failed writes while this machine's clock is certainly wrong. Writes
	// resume once the clock is corrected.
	ErrClock = clock.ErrWrong
	// ErrPlaintext is returned for connections to other machines without TLS, unless plaintext is
	// allowed explicitly.
	ErrPlaintext = peernet.ErrPlaintext
	// ErrForming is returned by Start when this replica can neither bootstrap a cluster with the
	// discovered replicas nor join their cluster. The message suggests a fix.
	ErrForming = bootstrap.ErrForming
	// ErrOutdatedPeer is returned by New, Start, Open and Join when a running member's version is
	// older than the previous release. The message suggests a fix.
	ErrOutdatedPeer = bootstrap.ErrOutdatedPeer
	// ErrRemoved is the fatal error of a replica that was removed from its cluster, or was left out
	// when the cluster was bootstrapped.
	ErrRemoved = membership.ErrRemoved
)
