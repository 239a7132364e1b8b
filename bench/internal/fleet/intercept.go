package fleet

import (
	"context"
	"encoding/binary"
	"slices"

	"github.com/consentd/consentd/internal/rules/event"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc"
)

// foldedBuckets is the number of invalidation buckets that each simulated cache uses. Bucket
// numbers are reduced modulo this value ("folded"), so the rest of the table is never touched and
// takes no physical memory. Changes and records use the same mapping, so no invalidation is missed.
const foldedBuckets = 1 << 13

// interceptUnary applies foldFill to unary Fill responses.
func interceptUnary(
	ctx context.Context, method string, request, reply any, conn *grpc.ClientConn,
	invoke grpc.UnaryInvoker, options ...grpc.CallOption,
) error {
	err := invoke(ctx, method, request, reply, conn, options...)
	if fill, isFill := reply.(*consentv1.FillResponse); isFill && err == nil {
		foldFill(fill)
	}
	return err
}

// interceptStream wraps the cache's change streams.
func (m *member) interceptStream(
	ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string,
	open grpc.Streamer, options ...grpc.CallOption,
) (grpc.ClientStream, error) {
	stream, err := open(ctx, desc, conn, method, options...)
	if err != nil || method != consentv1.WatchService_Watch_FullMethodName {
		return stream, err
	}
	return &changeStream{ClientStream: stream, member: m}, nil
}

// changeStream wraps a cache's change stream to reduce bucket numbers modulo foldedBuckets and to
// track the cache's progress.
type changeStream struct {
	grpc.ClientStream
	member *member
}

// RecvMsg receives the next message. The cache has applied the previous message by then.
func (s *changeStream) RecvMsg(message any) error {
	fleet := s.member.fleet
	if w := fleet.awaited.Load(); w != nil {
		w.observe(s.member)
	}

	if err := s.ClientStream.RecvMsg(message); err != nil {
		return err
	}

	response, _ := message.(*consentv1.WatchResponse)
	if changes := response.GetChanges(); changes != nil {
		fleet.changeMessages.Add(1)
		changes.Buckets = foldChanges(changes.GetBuckets())
	}
	for _, fill := range response.GetFilled().GetResponses() {
		foldFill(fill)
	}
	return nil
}

// foldFill reduces a fetched record's invalidation bucket number modulo foldedBuckets. It leaves an
// out-of-range number unchanged, so that the cache rejects it.
func foldFill(fill *consentv1.FillResponse) {
	if fill.GetBucket() < event.Buckets {
		fill.Bucket %= foldedBuckets
	}
}

// foldChanges reduces the bucket numbers in a WatchChanges message modulo foldedBuckets. The list
// is sorted, deduplicated and delta-encoded as varints. Invalid input is returned unchanged, so
// that the cache rejects it.
func foldChanges(encoded []byte) []byte {
	buckets := make([]uint64, 0, 256) // a constant capacity avoids a heap allocation
	var bucket uint64
	for rest := encoded; len(rest) > 0; {
		difference, n := binary.Uvarint(rest)
		isDuplicate := difference == 0 && len(buckets) > 0
		if n <= 0 || isDuplicate || difference >= event.Buckets-bucket {
			return encoded
		}

		bucket += difference
		buckets = append(buckets, bucket%foldedBuckets)
		rest = rest[n:]
	}
	slices.Sort(buckets)

	folded := make([]byte, 0, len(encoded))
	var previous uint64
	for _, bucket := range slices.Compact(buckets) {
		folded = binary.AppendUvarint(folded, bucket-previous)
		previous = bucket
	}
	return folded
}
