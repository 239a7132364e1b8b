package server

import (
	"bytes"
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"
)

// TestAnswersWaitForTheirRevision checks that a proxied response is held until the sidecar has
// caught up with its revision. Otherwise the next cached response could be older.
func TestAnswersWaitForTheirRevision(t *testing.T) {
	at := func(epoch, index uint64) string {
		return consent.Revision{Epoch: epoch, Index: index}.String()
	}
	for name, tt := range map[string]struct {
		revision string
		takes    time.Duration
		want     error
	}{
		"reached soon":  {at(memoryEpoch, 5), 100 * time.Millisecond, nil},
		"never reached": {at(memoryEpoch, 99), 2 * time.Second, consent.ErrStale},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newSidecar(t, nothingCached)
				p.memory.bound = 2 * time.Second
				p.cache.State = &slowState{State: p.memory, takes: 100 * time.Millisecond}
				p.upstream.answer = func(_ context.Context, _, reply proto.Message) error {
					m := reply.ProtoReflect()
					fields := m.Descriptor().Fields()
					m.Set(fields.ByName("revision"), protoreflect.ValueOfString(tt.revision))
					m.Set(fields.ByName("age"),
						protoreflect.ValueOfMessage(new(durationpb.Duration).ProtoReflect()))
					return nil
				}
				for call, ask := range map[string]func() error{
					"BatchCheck": func() error {
						_, err := p.service.batchCheckProto(t.Context(), t, batchRequest("anyone"))
						return err
					},
					"Explain": func() error {
						_, err := p.service.Explain(t.Context(), &consentv1.ExplainRequest{
							Subject: "anyone",
						})
						return err
					},
					"Check of another tenant": func() error {
						_, err := p.service.checkProto(t.Context(), t, &consentv1.CheckRequest{
							Tenant: "other", Subject: "a", Permissions: []string{"crm_storage"},
						})
						return err
					},
				} {
					began := time.Now()
					if err := ask(); !errors.Is(err, tt.want) || time.Since(began) != tt.takes {
						t.Errorf("%s = %v after %s, want %v after %s",
							call, err, time.Since(began), tt.want, tt.takes)
					}
				}
			})
		})
	}
}

// TestUnknownFieldsAreProxied checks that a request with fields from a newer API version is
// forwarded unchanged, even if it could otherwise be served locally.
func TestUnknownFieldsAreProxied(t *testing.T) {
	beyond := protowire.AppendString(protowire.AppendTag(nil, 999, protowire.BytesType),
		"a later version's")
	with := func(m proto.Message) { m.ProtoReflect().SetUnknown(beyond) }
	check := func() *consentv1.CheckRequest {
		return &consentv1.CheckRequest{
			Subject: anna, Permissions: []string{"crm_storage"},
			Consistency: new(consentv1.Consistency),
		}
	}
	unknownIn := map[string]func() proto.Message{
		"a check":         func() proto.Message { m := check(); with(m); return m },
		"its consistency": func() proto.Message { m := check(); with(m.Consistency); return m },
		"a batch":         func() proto.Message { m := batchRequest(anna); with(m); return m },
		"one of a batch": func() proto.Message {
			m := batchRequest(anna)
			with(m.Questions[0])
			return m
		},
		"an explanation": func() proto.Message {
			m := &consentv1.ExplainRequest{Subject: anna}
			with(m)
			return m
		},
		"GetRecord consistency": func() proto.Message {
			m := &consentv1.GetRecordRequest{Subject: anna}
			with(m)
			return m
		},
	}
	for name, question := range unknownIn {
		t.Run(name, func(t *testing.T) {
			p := newSidecar(t, func(string) bool { return true })
			var asked proto.Message
			p.upstream.answer = func(_ context.Context, request, reply proto.Message) error {
				asked = proto.Clone(request)
				m := reply.ProtoReflect()
				m.Set(m.Descriptor().Fields().ByName("age"),
					protoreflect.ValueOfMessage(new(durationpb.Duration).ProtoReflect()))
				return nil
			}
			_, conn := serve(t, Options{State: p.cache, Upstream: p.upstream})
			if err := invoke(background(t), conn, question()); err != nil {
				t.Fatal(err)
			}
			if asked == nil {
				t.Fatal("request with unknown fields was served locally, want it proxied")
			}
			if text := must[[]byte](t)(proto.Marshal(asked)); !bytes.Contains(text, beyond) {
				t.Errorf("proxied request = %v, want the unknown field preserved", asked)
			}
		})
	}
}

// invoke calls the RPC that matches the request's type.
func invoke(ctx context.Context, conn *grpc.ClientConn, question proto.Message) error {
	switch question.(type) {
	case *consentv1.CheckRequest:
		return conn.Invoke(ctx, consentv1.PermissionService_Check_FullMethodName, question,
			new(consentv1.CheckResponse))
	case *consentv1.BatchCheckRequest:
		return conn.Invoke(ctx, consentv1.PermissionService_BatchCheck_FullMethodName, question,
			new(consentv1.BatchCheckResponse))
	case *consentv1.ExplainRequest:
		return conn.Invoke(ctx, consentv1.PermissionService_Explain_FullMethodName, question,
			new(consentv1.ExplainResponse))
	default:
		return conn.Invoke(ctx, consentv1.RecordService_GetRecord_FullMethodName, question,
			new(consentv1.GetRecordResponse))
	}
}

// TestSidecarWaitsForWrites checks that the sidecar does the WAIT_FOR_EVERYWHERE wait itself, so
// that the call doesn't tie up a stream on the replica.
func TestSidecarWaitsForWrites(t *testing.T) {
	for name, tt := range map[string]struct {
		bound time.Duration
		asked consentv1.WaitFor
		takes time.Duration
	}{
		"the bound is known": {
			2 * time.Second, consentv1.WaitFor_WAIT_FOR_COMMITTED, 2020 * time.Millisecond,
		},
		"the bound is unknown": {0, consentv1.WaitFor_WAIT_FOR_EVERYWHERE, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newSidecar(t, nothingCached)
				c := p.withState(t, boundedCache{p.cache, tt.bound})
				var asked consentv1.WaitFor
				p.upstream.answer = func(_ context.Context, request, _ proto.Message) error {
					asked = request.(*consentv1.WriteEventsRequest).GetWaitFor()
					return nil
				}
				desc := must[[]*grpc.ServiceDesc](t)(c.proxy.Services())[0] // RecordService
				c.calls.Resolve(map[string]grpc.ServiceInfo{
					"consent.v1.RecordService": {Methods: []grpc.MethodInfo{{Name: "WriteEvents"}}},
				})
				write := func(ctx context.Context) error {
					for _, method := range desc.Methods {
						if method.MethodName == "WriteEvents" {
							_, err := method.Handler(nil, ctx, func(into any) error {
								proto.Merge(into.(proto.Message),
									withdrawal(consentv1.WaitFor_WAIT_FOR_EVERYWHERE))
								return nil
							}, newInterceptor(c).unary)
							return err
						}
					}
					return errors.New("unknown method")
				}
				began := time.Now()
				if err := write(t.Context()); err != nil || asked != tt.asked ||
					time.Since(began) != tt.takes {
					t.Errorf("WriteEvents() = %v after %s with upstream wait_for %s, want nil "+
						"after %s with %s", err, time.Since(began), asked, tt.takes, tt.asked)
				}
				asked = -1
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				if err := write(ctx); asked != consentv1.WaitFor_WAIT_FOR_EVERYWHERE {
					t.Errorf("WriteEvents(short deadline) = %v with upstream wait_for %s, want it "+
						"forwarded unchanged, for the replica to reject", err, asked)
				}
			})
		})
	}
}

type boundedCache struct {
	*memoryCache
	bound time.Duration
}

func (n boundedCache) EverywhereWithin() time.Duration { return n.bound }

// TestLostReadsAreRetried checks that in-flight reads are retried on a new connection when the
// connection to a replica drops.
func TestLostReadsAreRetried(t *testing.T) {
	memory := newMemory()
	memory.put(t, defaultTenant, testPolicy)
	replica := must[*Server](t)(New(Options{State: memory, Records: memory, Policies: memory}))
	listener := &cuttingListener{Listener: must[net.Listener](t)(net.Listen("tcp", "127.0.0.1:0"))}
	served := make(chan error, 1)
	go func() { served <- replica.Serve(listener) }()
	t.Cleanup(func() {
		if err := errors.Join(replica.Drain(background(t)), <-served); err != nil {
			t.Error(err)
		}
	})
	var cut atomic.Bool
	memory.failWith(func(call string) error {
		if call == "View" && cut.CompareAndSwap(true, false) {
			listener.cut()
		}
		return nil
	})
	upstream := must[*grpc.ClientConn](t)(grpc.NewClient("passthrough:///"+listener.Addr().String(),
		grpc.WithTransportCredentials(insecure.NewCredentials())))
	t.Cleanup(func() { upstream.Close() })
	beside := newMemory()
	beside.put(t, defaultTenant, testPolicy)
	_, conn := serve(t, Options{
		State: &memoryCache{State: beside, isCached: nothingCached}, Upstream: upstream,
	})
	for _, question := range []proto.Message{
		batchRequest(anna), &consentv1.ExplainRequest{Subject: anna},
	} {
		cut.Store(true)
		if err := invoke(background(t), conn, question); err != nil {
			t.Errorf("invoke(%T) with a dropped connection = %v, want nil", question, err)
		}
	}
}
