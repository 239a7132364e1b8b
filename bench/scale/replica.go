//go:build linux

package main

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/consentd/consentd/bench/internal/population"
	"github.com/consentd/consentd/internal/lib/localserver"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
)

const keyFile = "pseudonym.key"

// replica is a member of the cluster, running or not.
type replica struct {
	name    string
	address string
	dir     string // the run's directory
	dataDir string
	// conn has no retries and no failover, so that every failed call is counted.
	conn *grpc.ClientConn

	process *localserver.Process // nil before the first start
	pid     atomic.Int64         // 0 if not running
}

func newReplica(o options, name, sockets string) (*replica, error) {
	r := &replica{
		name:    name,
		address: "unix://" + filepath.Join(sockets, name),
		dir:     o.dir,
		dataDir: filepath.Join(o.dir, name),
	}

	// Reconnect quickly, because gRPC's default backoff would inflate the measured startup time.
	redial := backoff.Config{BaseDelay: pollInterval, Multiplier: 1, MaxDelay: pollInterval}
	var err error
	r.conn, err = grpc.NewClient(r.address,
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: redial, MinConnectTimeout: time.Minute}))
	return r, err
}

func (r *replica) ledgerDir() string { return filepath.Join(r.dataDir, "ledger") }

// start runs a binary as this replica, and returns once it answers a consistent check.
func (r *replica) start(ctx context.Context, program string, flags ...string) error {
	if err := r.launch(program, flags...); err != nil {
		return err
	}
	return waitUntil(ctx, func() (bool, error) {
		_, err := r.check(ctx, population.ID(0), population.Ads, fullyConsistent)
		return err == nil, r.err()
	})
}

// launch runs a binary as this replica, without waiting for it.
func (r *replica) launch(program string, flags ...string) error {
	r.process = localserver.NewConsentd(r.dir, r.name, program, slices.Concat([]string{
		"serve", "--data-dir", r.dataDir, "--node-id", r.name,
		"--pseudonym-key-file", filepath.Join(r.dir, keyFile),
		"--listen", r.address, "--raft-listen", "127.0.0.1:0", "--ops-listen", "127.0.0.1:0",
	}, flags)...)
	if err := r.process.Start(); err != nil {
		return err
	}
	r.pid.Store(int64(r.process.PID()))
	return nil
}

// stop shuts the replica down gracefully.
func (r *replica) stop(ctx context.Context) error {
	r.pid.Store(0)
	r.process.Signal(syscall.SIGTERM)

	select {
	case <-r.process.Ended():
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (r *replica) close() {
	_ = r.conn.Close() // it fails only if it is closed already
	if r.process != nil {
		r.process.Kill()
	}
}

// err returns an error containing the log tail if the replica has exited.
func (r *replica) err() error {
	select {
	case <-r.process.Ended():
		return fmt.Errorf("%s exited: %s", r.name, r.process.Log())
	default:
		return nil
	}
}

// status returns the cluster's status, or nil if the replica doesn't answer.
func (r *replica) status(ctx context.Context) *consentv1.GetClusterStatusResponse {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()

	cluster := consentv1.NewClusterServiceClient(r.conn)
	status, _ := cluster.GetClusterStatus(ctx, &consentv1.GetClusterStatusRequest{})
	return status
}

func (r *replica) hasPendingRestore(ctx context.Context) bool {
	status := r.status(ctx)
	return status != nil && status.RestorePercent != nil
}

var fullyConsistent = &consentv1.Consistency{
	Requirement: &consentv1.Consistency_FullyConsistent{FullyConsistent: true},
}

// check checks one permission. It returns an error if the response contains no decision.
func (r *replica) check(
	ctx context.Context, id, permission string, consistency *consentv1.Consistency,
) (allowed bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()

	response, err := consentv1.NewPermissionServiceClient(r.conn).Check(ctx,
		&consentv1.CheckRequest{
			Subject:     id,
			Permissions: []string{permission},
			Consistency: consistency,
		})
	if err != nil {
		return false, err
	}

	results := response.GetResults()
	if len(results) != 1 || results[0].GetAnswer() == nil {
		return false, fmt.Errorf("the response has no decision: %v", response)
	}
	return results[0].GetAnswer().GetAllowed(), nil
}

// withdraw withdraws the ads consent for id.
func (r *replica) withdraw(ctx context.Context, id string) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()

	_, err := consentv1.NewRecordServiceClient(r.conn).WriteEvents(ctx,
		&consentv1.WriteEventsRequest{Events: []*consentv1.Event{{
			Subject: id,
			Kind:    consentv1.EventKind_EVENT_KIND_WITHDRAWN,
			Scope:   &consentv1.Scope{Permissions: []string{population.Ads}},
		}}})
	return err
}

// countAllowed returns how many of the ids have the ads permission, using fully consistent checks.
func (r *replica) countAllowed(ctx context.Context, ids []string) (allowed int, err error) {
	const batchSize = 5_000
	for batch := range slices.Chunk(ids, batchSize) {
		request := &consentv1.BatchCheckRequest{
			Permissions: []string{population.Ads},
			Consistency: fullyConsistent,
		}
		for _, id := range batch {
			request.Questions = append(request.Questions, &consentv1.CheckQuestion{Subject: id})
		}

		response, err := consentv1.NewPermissionServiceClient(r.conn).BatchCheck(ctx, request)
		if err != nil {
			return 0, err
		}
		for _, item := range response.GetItems() {
			if len(item.GetResults()) != 1 {
				return 0, fmt.Errorf("the response has no decision: %v", item)
			}
			if item.GetResults()[0].GetAnswer().GetAllowed() {
				allowed++
			}
		}
	}
	return allowed, nil
}
