package peers

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"testing"

	openfgav1 "github.com/openfga/api/proto/openfga/v1"
	"github.com/openfga/go-sdk/client"

	"github.com/consentd/consentd/bench/internal/interleave"
	"github.com/consentd/consentd/internal/test/testnet"
)

// Consent is modeled as a relationship between a person and a purpose.
const (
	relation = "consented"
	purpose  = "newsletter"
)

// openFGA is a client for one OpenFGA relationship store.
type openFGA struct {
	openfgav1.OpenFGAServiceClient
	people       *interleave.People
	store, model string
}

func startOpenFGA(ctx context.Context, b *testing.B, people *interleave.People) peer {
	b.Helper()
	address, httpAddress := testnet.FreeAddress(b), testnet.FreeAddress(b)
	binary := openFGAModule.build(ctx, b)
	args := []string{
		"run", "--grpc-addr", address, "--http-addr", httpAddress, "--playground-enabled=false",
		"--metrics-enabled=false", "--log-level=error",
		// https://openfga.dev/docs/best-practices/running-in-production#cluster-recommendations
		// The other caches and the cache controller made these checks slower.
		"--check-query-cache-enabled",
		// Size the cache to hold every result for the whole run:
		// https://github.com/openfga/openfga/blob/v1.23.0/docs/caching.md#cache-sizing
		"--check-cache-limit", strconv.Itoa(10 * active),
		"--check-query-cache-ttl", limit.String(),
	}
	args = append(args, openFGADatastore(ctx, b, binary, people)...)
	server := interleave.Start(b, "tcp", address, binary, args...)
	f := &openFGA{
		OpenFGAServiceClient: openfgav1.NewOpenFGAServiceClient(dial(b, address)), people: people,
	}
	f.fill(ctx, b)
	return peer{"openfga", server.PID(), map[string]interleave.Side{
		"check": f.check(ctx), "batch": f.batch(ctx),
		"client": f.sdk(ctx, b, "http://"+httpAddress),
	}}
}

// openFGADatastore returns the flags for an in-memory datastore. Large data sets use SQLite on
// /dev/shm, because the memory engine scans all relationships on each insert and would take hours
// for a million people. The SQLite file doesn't count toward the process's memory.
func openFGADatastore(
	ctx context.Context, b *testing.B, binary string, people *interleave.People,
) (flags []string) {
	b.Helper()
	if len(people.IDs) <= active {
		return []string{"--datastore-engine=memory"}
	}
	dir, err := os.MkdirTemp("/dev/shm", "openfga")
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = os.RemoveAll(dir) })
	flags = []string{
		"--datastore-engine=sqlite", "--datastore-uri=file:" + filepath.Join(dir, "data"),
	}
	out, err := exec.CommandContext(
		ctx, binary, append([]string{"migrate"}, flags...)...,
	).CombinedOutput()
	if err != nil {
		b.Fatalf("failed to create the OpenFGA datastore: %v\n%s", err, out)
	}
	return flags
}

// fill writes a relationship for each allowed person.
func (f *openFGA) fill(ctx context.Context, b *testing.B) {
	b.Helper()
	store, err := f.CreateStore(ctx, &openfgav1.CreateStoreRequest{Name: "people"})
	if err != nil {
		b.Fatal(err)
	}
	f.store = store.GetId()
	direct := &openfgav1.Userset{Userset: &openfgav1.Userset_This{This: &openfgav1.DirectUserset{}}}
	model, err := f.WriteAuthorizationModel(ctx, &openfgav1.WriteAuthorizationModelRequest{
		StoreId: f.store, SchemaVersion: "1.1", TypeDefinitions: []*openfgav1.TypeDefinition{
			{Type: "person"},
			{
				Type: "purpose", Relations: map[string]*openfgav1.Userset{relation: direct},
				Metadata: &openfgav1.Metadata{Relations: map[string]*openfgav1.RelationMetadata{
					relation: {
						DirectlyRelatedUserTypes: []*openfgav1.RelationReference{{Type: "person"}},
					},
				}},
			},
		},
	})
	if err != nil {
		b.Fatal(err)
	}
	f.model = model.GetAuthorizationModelId()
	var keys []*openfgav1.TupleKey
	for n := range f.people.IDs {
		if key := f.keyOf(n); interleave.Allowed(n) {
			keys = append(keys, &openfgav1.TupleKey{
				User: key.GetUser(), Relation: key.GetRelation(), Object: key.GetObject(),
			})
		}
	}
	const perWrite = 100 // OpenFGA's default limit
	for some := range slices.Chunk(keys, perWrite) {
		if _, err := f.Write(ctx, &openfgav1.WriteRequest{
			StoreId: f.store, AuthorizationModelId: f.model,
			Writes: &openfgav1.WriteRequestWrites{TupleKeys: some},
		}); err != nil {
			b.Fatal(err)
		}
	}
}

func (f *openFGA) keyOf(n int) *openfgav1.CheckRequestTupleKey {
	return &openfgav1.CheckRequestTupleKey{
		User: "person:" + f.people.IDs[n], Relation: relation, Object: "purpose:" + purpose,
	}
}

func (f *openFGA) check(ctx context.Context) interleave.Side {
	return interleave.Side{AtOnce: 1, Ask: func(_ int, subjects []int, allowed []bool) error {
		reply, err := f.Check(ctx, &openfgav1.CheckRequest{
			StoreId: f.store, AuthorizationModelId: f.model, TupleKey: f.keyOf(subjects[0]),
		})
		allowed[0] = reply.GetAllowed()
		return err
	}}
}

func (f *openFGA) batch(ctx context.Context) interleave.Side {
	return interleave.Side{AtOnce: batch, Ask: func(_ int, subjects []int, allowed []bool) error {
		request := &openfgav1.BatchCheckRequest{StoreId: f.store, AuthorizationModelId: f.model}
		for i, n := range subjects {
			request.Checks = append(request.Checks, &openfgav1.BatchCheckItem{
				TupleKey: f.keyOf(n), CorrelationId: strconv.Itoa(i),
			})
		}
		reply, err := f.BatchCheck(ctx, request)
		if err != nil {
			return err
		}
		for i := range subjects {
			result := reply.GetResult()[strconv.Itoa(i)]
			if result.GetError() != nil || result == nil {
				return fmt.Errorf("BatchCheck() result %d = %v, want a decision", i, result)
			}
			allowed[i] = result.GetAllowed()
		}
		return nil
	}}
}

// sdk returns a Side that checks through OpenFGA's HTTP-based Go SDK. Each caller reuses its
// connection.
func (f *openFGA) sdk(ctx context.Context, b *testing.B, url string) interleave.Side {
	b.Helper()
	transport := &http.Transport{MaxIdleConnsPerHost: 64}
	b.Cleanup(transport.CloseIdleConnections)
	c, err := client.NewSdkClient(&client.ClientConfiguration{
		ApiUrl: url, StoreId: f.store, AuthorizationModelId: f.model,
		HTTPClient: &http.Client{Transport: transport},
	})
	if err != nil {
		b.Fatal(err)
	}
	return interleave.Side{AtOnce: 1, Ask: func(_ int, subjects []int, allowed []bool) error {
		key := f.keyOf(subjects[0])
		reply, err := c.Check(ctx).Body(client.ClientCheckRequest{
			User: key.GetUser(), Relation: key.GetRelation(), Object: key.GetObject(),
		}).Execute()
		if err == nil {
			allowed[0] = reply.GetAllowed()
		}
		return err
	}}
}
