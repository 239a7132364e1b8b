package peers

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	spicedbv1 "github.com/authzed/authzed-go/proto/authzed/api/v1"
	authzed "github.com/authzed/authzed-go/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/consentd/consentd/bench/internal/interleave"
	"github.com/consentd/consentd/internal/test/testnet"
)

// SpiceDB recommends checking a permission that refers to a relation:
// https://authzed.com/docs/best-practices#prefer-checking-permissions-instead-of-relationships
//
// The person is modeled as the subject. With the person as the resource, SpiceDB would cache whole
// batches instead of individual results.
const spiceDBSchema = `definition person {}

definition purpose {
	relation consented: person
	permission use = consented
}`

// mostInSpiceDB is the largest data set for which SpiceDB is benchmarked. Its memory datastore has
// no subject index, so an uncached check takes about 0.1 s with a million people.
const mostInSpiceDB = 100_000

type spiceDB struct {
	*authzed.Client
	people *interleave.People
}

func startSpiceDB(ctx context.Context, b *testing.B, people *interleave.People) peer {
	b.Helper()
	const key = "peers"
	address := testnet.FreeAddress(b)
	server := interleave.Start(b, "tcp", address, spiceDBModule.build(ctx, b), "serve",
		"--grpc-addr", address, "--grpc-preshared-key", key, "--datastore-engine=memory",
		"--metrics-enabled=false", "--telemetry-endpoint=", "--skip-release-check",
		"--log-level=error",
		// Results stay cached until the quantization interval ends:
		// https://authzed.com/docs/spicedb/ops/load-testing#spicedb-quantization-performance
		"--datastore-revision-quantization-interval=12h")
	c, err := authzed.NewClient(
		address, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithPerRPCCredentials(bearer(key)),
	)
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = c.Close() })
	s := spiceDB{c, people}
	s.fill(ctx, b)
	// SpiceDB's client library is just the generated gRPC client.
	return peer{"spicedb", server.PID(), map[string]interleave.Side{
		"check": s.check(ctx), "batch": s.batch(ctx), "client": s.check(ctx),
	}}
}

// bearer is a token that is sent with each call, even without TLS.
type bearer string

func (t bearer) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return map[string]string{"authorization": "Bearer " + string(t)}, nil
}

func (bearer) RequireTransportSecurity() bool { return false }

// fill writes a relationship for each allowed person.
func (s spiceDB) fill(ctx context.Context, b *testing.B) {
	b.Helper()
	if _, err := s.WriteSchema(
		ctx, &spicedbv1.WriteSchemaRequest{Schema: spiceDBSchema},
	); err != nil {
		b.Fatal(err)
	}
	var all []*spicedbv1.Relationship
	for n := range s.people.IDs {
		if interleave.Allowed(n) {
			all = append(all, &spicedbv1.Relationship{
				Resource: spiceDBPurpose, Relation: relation, Subject: s.person(n),
			})
		}
	}
	stream, err := s.ImportBulkRelationships(ctx)
	if err != nil {
		b.Fatal(err)
	}
	const perMessage = 1000
	for some := range slices.Chunk(all, perMessage) {
		request := &spicedbv1.ImportBulkRelationshipsRequest{Relationships: some}
		if err := stream.Send(request); err != nil {
			b.Fatal(err)
		}
	}
	if _, err := stream.CloseAndRecv(); err != nil {
		b.Fatal(err)
	}
}

var spiceDBPurpose = &spicedbv1.ObjectReference{ObjectType: "purpose", ObjectId: purpose}

// person returns the subject reference for person n. It strips the email domain, because SpiceDB
// ids can't contain "@".
func (s spiceDB) person(n int) *spicedbv1.SubjectReference {
	id, _, _ := strings.Cut(s.people.IDs[n], "@")
	return &spicedbv1.SubjectReference{
		Object: &spicedbv1.ObjectReference{ObjectType: "person", ObjectId: id},
	}
}

func (s spiceDB) check(ctx context.Context) interleave.Side {
	return interleave.Side{AtOnce: 1, Ask: func(_ int, subjects []int, allowed []bool) error {
		reply, err := s.CheckPermission(ctx, &spicedbv1.CheckPermissionRequest{
			Resource: spiceDBPurpose, Permission: "use", Subject: s.person(subjects[0]),
		})
		allowed[0] = isPermitted(reply.GetPermissionship())
		return err
	}}
}

func (s spiceDB) batch(ctx context.Context) interleave.Side {
	return interleave.Side{AtOnce: batch, Ask: func(_ int, subjects []int, allowed []bool) error {
		request := &spicedbv1.CheckBulkPermissionsRequest{}
		for _, n := range subjects {
			request.Items = append(request.Items, &spicedbv1.CheckBulkPermissionsRequestItem{
				Resource: spiceDBPurpose, Permission: "use", Subject: s.person(n),
			})
		}
		reply, err := s.CheckBulkPermissions(ctx, request)
		if err != nil {
			return err
		}
		if len(reply.GetPairs()) != len(subjects) {
			return fmt.Errorf("CheckBulkPermissions() returned %d results, want %d",
				len(reply.GetPairs()), len(subjects))
		}
		for i, pair := range reply.GetPairs() {
			if pair.GetItem() == nil {
				return fmt.Errorf("CheckBulkPermissions() item %d failed: %v", i, pair.GetError())
			}
			allowed[i] = isPermitted(pair.GetItem().GetPermissionship())
		}
		return nil
	}}
}

func isPermitted(p spicedbv1.CheckPermissionResponse_Permissionship) bool {
	return p == spicedbv1.CheckPermissionResponse_PERMISSIONSHIP_HAS_PERMISSION
}
