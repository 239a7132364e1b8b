package server

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/api/checkcore"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// filterChunks sends chunks on one CheckSegment stream and returns the allowed positions in the
// last chunk.
func filterChunks(
	ctx context.Context, c consentv1.PermissionServiceClient, chunks ...*consentv1.SubjectList,
) (allowed []uint32, _ error) {
	stream, err := c.CheckSegment(ctx)
	if err != nil {
		return nil, err
	}
	defer stream.CloseSend()

	// Send errors are reported by Recv.
	_ = stream.Send(&consentv1.CheckSegmentRequest{Message: &consentv1.CheckSegmentRequest_Segment{
		Segment: &consentv1.Segment{
			Permission: "recommendations/web", Form: consentv1.SegmentForm_SEGMENT_FORM_ALLOWED,
		},
	}})
	for _, chunk := range chunks {
		_ = stream.Send(&consentv1.CheckSegmentRequest{
			Message: &consentv1.CheckSegmentRequest_Subjects{Subjects: chunk},
		})
		response, err := stream.Recv()
		if err != nil {
			return nil, err
		}
		allowed = response.GetAllowed()
	}
	return allowed, nil
}

// fetchRecorder is a batchingCache that reports the subjects of each fetch.
type fetchRecorder struct {
	batchingCache
	fetches chan []string
}

type recordedBatch struct {
	*memoryBatch
	fetches chan<- []string
}

func (c fetchRecorder) NewBatch() checkcore.Batch {
	return recordedBatch{c.batchingCache.NewBatch().(*memoryBatch), c.fetches}
}

func (b recordedBatch) Fetch(ctx context.Context) {
	b.fetches <- b.added
	b.memoryBatch.Fetch(ctx)
}

// TestSmallListsFetchTheirMisses uses a sidecar that caches only "hit" and never receives the
// record for "late". Its replica rejects every call, so an error shows that a list was proxied.
func TestSmallListsFetchTheirMisses(t *testing.T) {
	memory := newRig(t)
	memory.write(t, grant("hit", "recommendations/web"), grant(anna, "recommendations/web"),
		eventOf("bob", consentv1.EventKind_EVENT_KIND_WITHDRAWN))
	isCached := func(subject string) bool { return subject == "hit" }
	cache := fetchRecorder{
		batchingCache{&memoryCache{State: memory.memory, isCached: isCached}},
		make(chan []string, 10),
	}
	_, conn := serve(t, Options{State: cache, Upstream: refusingUpstream{}})
	sidecar := consentv1.NewPermissionServiceClient(conn)

	wantFetch := func(name string, err error, isProxied bool, want ...string) {
		t.Helper()
		wasProxied := strings.Contains(status.Convert(err).Message(), "proxied")
		if wasProxied != isProxied || !isProxied && err != nil {
			t.Errorf("%s: proxied = %t with error %v, want %t and no error unless proxied",
				name, wasProxied, err, isProxied)
		}

		var got []string
		if len(cache.fetches) > 0 {
			got = <-cache.fetches
		}
		if !slices.Equal(got, want) || len(cache.fetches) > 0 {
			t.Errorf("%s: fetched %q with %d extra fetches, want only %q",
				name, got, len(cache.fetches), want)
		}
	}

	// Hits and misses alternate over several blocks.
	var ids, misses []string
	for range 200 {
		misses = append(misses, anna, "bob")
		ids = append(ids, anna, "hit", "", "bob")
	}
	allowed, err := filterChunks(background(t), sidecar, packed(ids...))
	wantFetch("a segment", err, false, misses...)
	want := must[[]uint32](t)(filterChunks(background(t), memory.permissions, packed(ids...)))
	if !slices.Equal(allowed, want) || len(want) != 400 {
		t.Errorf("allowed = %v, want the replica's 400 positions: %v", allowed, want)
	}

	request := batchRequest("new", "hit", "bob", "", "hit")
	request.Permissions = []string{"recommendations/web"}
	request.Questions[4].AlsoKnownAs = []string{"bob"}
	batch, err := sidecar.BatchCheck(background(t), request)
	wantFetch("a batch", err, false, "hit", "bob", "new", "bob")
	wantBatch := must[*consentv1.BatchCheckResponse](t)(
		memory.permissions.BatchCheck(background(t), request))
	for i, item := range batch.GetItems() {
		got, want := item.GetResults()[0], wantBatch.GetItems()[i].GetResults()[0]
		if got.GetAnswer().GetReason() != want.GetAnswer().GetReason() ||
			!proto.Equal(got.GetStatus(), want.GetStatus()) {
			t.Errorf("BatchCheck() item %d = %v, want %v", i, got, want)
		}
	}

	_, err = filterChunks(background(t), sidecar, packed("new", "late"))
	wantFetch("a segment with a late record", err, true, "new", "late")
	_, err = sidecar.BatchCheck(background(t), batchRequest("new", "late"))
	wantFetch("a batch with a late record", err, true, "new", "late")

	hits := slices.Repeat([]string{"hit"}, checkcore.MaxListIDs)
	_, err = filterChunks(background(t), sidecar, packed(hits...), packed("new"))
	wantFetch("a large segment with small chunks", err, true)
	_, err = sidecar.BatchCheck(background(t), batchRequest(append(hits, "new")...))
	wantFetch("a large batch", err, true)
}

// refusingUpstream is a fake replica that rejects every call.
type refusingUpstream struct{}

func (refusingUpstream) Invoke(context.Context, string, any, any, ...grpc.CallOption) error {
	return status.Error(codes.Unimplemented, "proxied")
}

func (refusingUpstream) NewStream(
	context.Context, *grpc.StreamDesc, string, ...grpc.CallOption,
) (grpc.ClientStream, error) {
	return nil, status.Error(codes.Unimplemented, "proxied")
}
