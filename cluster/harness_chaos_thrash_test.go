package cluster

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/cache/nearcache"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc"
)

// thrashedCache names the near cache whose working set exceeds its capacity. Its replacements are
// also thrashed. The workload's records are constantly evicted, and are then either refetched or
// found in the first-level table.
const thrashedCache = "s4"

const (
	thrashPrefix           = "crowd-"
	thrashSubjects         = 64 // the cache holds about 50
	largeRecordPermissions = 15_000
	thrashPause            = time.Millisecond
)

// largeRecordConn is a connection that injects a large record for every filler subject. The rest of
// the response comes from a replica, which has no record of these subjects.
type largeRecordConn struct {
	*faultyConn
	record rules.Record
}

var _ grpc.ClientConnInterface = (*largeRecordConn)(nil)

// Invoke implements grpc.ClientConnInterface.
func (c *largeRecordConn) Invoke(
	ctx context.Context, method string, args, reply any, opts ...grpc.CallOption,
) error {
	err := c.faultyConn.Invoke(ctx, method, args, reply, opts...)
	if request, ok := args.(*consentv1.FillRequest); ok && err == nil &&
		strings.HasPrefix(request.GetSubject(), thrashPrefix) {
		reply.(*consentv1.FillResponse).Record = c.record
	}
	return err
}

// NewStream returns a stream that declines its fills, so that all fills go through Invoke.
func (c *largeRecordConn) NewStream(
	ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	stream, err := c.faultyConn.NewStream(ctx, desc, method, opts...)
	return &streamWithoutFills{stream}, err
}

type streamWithoutFills struct{ grpc.ClientStream }

// RecvMsg implements grpc.ClientStream.
func (s *streamWithoutFills) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	if message, ok := m.(*consentv1.WatchResponse); ok {
		for _, response := range message.GetFilled().GetResponses() {
			response.Reset()
		}
	}
	return err
}

// newLargeRecord returns a record with largeRecordPermissions withdrawn permissions.
func newLargeRecord(tb testing.TB, tenant uint32) rules.Record {
	tb.Helper()
	e := event.Event{Kind: event.Withdrawn, OccurredAt: consent.TimeOf(time.Now())}
	for i := range largeRecordPermissions {
		e.Scope.Permissions = append(e.Scope.Permissions, fmt.Sprintf("p%d", i))
	}
	names, err := (*event.Names)(nil).AddScope(e.Scope)
	if err != nil {
		tb.Fatal(err)
	}
	record, _ := rules.Fold(nil, e, rules.FoldContext{Tenant: tenant, Names: names, Index: 1})
	if err := record.Validate(); err != nil || len(record) < largeRecordPermissions {
		tb.Fatalf("record has %d words, Validate() = %v, want at least %d words and nil",
			len(record), err, largeRecordPermissions)
	}
	return record
}

// thrash repeatedly looks up more subjects than the near cache can hold, until stop is called.
func thrash(n *nearcache.Cache) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		pause := time.NewTicker(thrashPause)
		defer pause.Stop()
		for i := 0; ctx.Err() == nil; i = (i + 1) % thrashSubjects {
			if view, err := n.View(ctx, consent.Consistency{}); err == nil &&
				view.Tenants["shop"] != nil {
				// The lookup only serves to cause evictions, so ignore the result.
				_, _, _ = n.Lookup(ctx, view.Tenants["shop"], fmt.Sprint(thrashPrefix, i))
			}
			select {
			case <-pause.C:
			case <-ctx.Done():
			}
		}
	}()
	return func() { cancel(); <-done }
}
