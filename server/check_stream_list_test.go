package server

import (
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"github.com/consentd/consentd/server/callers"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
)

// listStream is a check stream whose server has announced that it accepts lists.
type listStream struct {
	consentv1.PermissionService_StreamCheckClient
}

func openListStream(ctx context.Context, t *testing.T, r *rig) listStream {
	t.Helper()
	stream := must[consentv1.PermissionService_StreamCheckClient](t)(r.permissions.StreamCheck(ctx))
	if headers, err := stream.Header(); headers[wire.ListsHeader] == nil {
		t.Fatalf("Header() = %v, %v, want %s", headers, err, wire.ListsHeader)
	}
	return listStream{stream}
}

func (s listStream) send(t *testing.T, request *consentv1.StreamCheckRequest) {
	t.Helper()
	if err := s.Send(request); err != nil {
		t.Fatal(err)
	}
}

func (s listStream) next(t *testing.T) *consentv1.StreamCheckResponse {
	t.Helper()
	return must[*consentv1.StreamCheckResponse](t)(s.Recv())
}

func (s listStream) call(
	t *testing.T, request *consentv1.StreamCheckRequest,
) *consentv1.StreamCheckResponse {
	t.Helper()
	s.send(t, request)
	return s.next(t)
}

// wantCheckPasses sends a check, whose answer must be the next message.
func (s listStream) wantCheckPasses(t *testing.T, tenant string) {
	t.Helper()
	check := &consentv1.CheckRequest{
		Tenant: tenant, Subject: anna, Permissions: []string{"crm_storage"},
	}
	if got := s.call(t, ask(0, check)); got.GetCheck() == nil || got.GetStatus() != nil {
		t.Fatalf("StreamCheck(check) = %v, want its answer", got)
	}
}

func askList(id uint64, subjects ...string) *consentv1.StreamCheckRequest {
	return &consentv1.StreamCheckRequest{CorrelationId: id, List: &consentv1.CandidateList{
		Segment: &consentv1.Segment{
			Permission: "newsletter/phone", Form: consentv1.SegmentForm_SEGMENT_FORM_ALLOWED,
		},
		Subjects: &consentv1.SubjectList{Ids: subjects},
	}}
}

func wantListError(
	t *testing.T, got *consentv1.StreamCheckResponse, code codes.Code, reason string,
) {
	t.Helper()
	wantStatus(t, status.FromProto(got.GetStatus()), code, reason)
	if got.GetList() != nil || got.GetCheck() != nil {
		t.Errorf("StreamCheck(failing list) = %v, want only a status", got)
	}
}

func TestListOnCheckStream(t *testing.T) {
	r := newRig(t)
	r.write(t, grant(anna, "newsletter/phone"))
	stream := openListStream(background(t), t, r)

	message := ask(1, &consentv1.CheckRequest{Subject: anna, Permissions: []string{"crm_storage"}})
	message.Also = []*consentv1.StreamCheckRequest{askList(2, "nobody", anna, anna)}
	if got := stream.call(t, message); got.GetCorrelationId() != 1 || got.GetAlso() != nil {
		t.Errorf("first response = %v, want only the check's answer", got)
	}

	got := stream.next(t)
	if got.GetCorrelationId() != 2 || !slices.Equal(got.GetList().GetAllowed(), []uint32{1, 2}) {
		t.Errorf("second response = %v, want the indexes 1 and 2 for request 2", got)
	}
}

func TestListOnHTTPCheckStream(t *testing.T) {
	r := newHTTPRig(t)
	r.write(t, grant(anna, "newsletter/phone"))

	// The second spelling needs protojson.
	for _, timeout := range []string{"timeout_ms", "timeoutMs"} {
		line := `{"correlation_id": 7, "list": {"segment": {"permission": "newsletter/phone", ` +
			`"form": "SEGMENT_FORM_ALLOWED"}, "` + timeout + `": 60000, ` +
			`"subjects": {"ids": ["nobody", "` + anna + `"]}}}` + "\n"
		reply, text := r.do(t, r.request(t, http.MethodPost, "/v1/checks:stream", line))
		if reply.Header.Get(wire.ListsHeader) == "" {
			t.Errorf("response headers = %v, want %s", reply.Header, wire.ListsHeader)
		}

		var got struct {
			Result struct{ List struct{ Allowed []int } }
		}
		err := json.NewDecoder(strings.NewReader(text)).Decode(&got)
		if err != nil || !slices.Equal(got.Result.List.Allowed, []int{1}) {
			t.Errorf("POST %s = %s, %v, want the index 1", line, text, err)
		}
	}
}

func TestInvalidListFailsAlone(t *testing.T) {
	stream := openListStream(background(t), t, newRig(t))
	for name, change := range map[string]func(*consentv1.StreamCheckRequest){
		"no segment":  func(m *consentv1.StreamCheckRequest) { m.List.Segment = nil },
		"no subjects": func(m *consentv1.StreamCheckRequest) { m.List.Subjects = nil },
		"no ids":      func(m *consentv1.StreamCheckRequest) { m.List.Subjects.Ids = nil },
		"and a check": func(m *consentv1.StreamCheckRequest) {
			m.Check = new(consentv1.CheckRequest)
		},
	} {
		t.Run(name, func(t *testing.T) {
			request := askList(1, anna)
			change(request)
			wantListError(t, stream.call(t, request), codes.InvalidArgument, "INVALID_ARGUMENT")
			stream.wantCheckPasses(t, "")
		})
	}
}

// TestSidecarRejectsUnknownListFields guards against a newer client's field that may deny an id.
func TestSidecarRejectsUnknownListFields(t *testing.T) {
	r := newRig(t, func(o *Options) { behindSidecar(t, o) })
	stream := openListStream(background(t), t, r)
	unknown := protowire.AppendVarint(protowire.AppendTag(nil, 99, protowire.VarintType), 1)

	inMessage, inList := askList(1, anna), askList(2, anna)
	inMessage.ProtoReflect().SetUnknown(unknown)
	inList.GetList().ProtoReflect().SetUnknown(unknown)
	for _, request := range []*consentv1.StreamCheckRequest{inMessage, inList} {
		wantListError(t, stream.call(t, request), codes.InvalidArgument, "INVALID_ARGUMENT")
	}
}

func TestListIsAuthorizedForItsTenant(t *testing.T) {
	r := newRig(t, withCallers(t))
	r.memory.put(t, "shop", testPolicy)
	stream := openListStream(as(background(t), "shop"), t, r)

	request := askList(1, anna)
	wantListError(t, stream.call(t, request), codes.PermissionDenied, "PERMISSION_DENIED")
	stream.wantCheckPasses(t, "shop")

	request.List.Segment.Tenant = "shop"
	if got := stream.call(t, request); got.GetList().GetSubjects() != 1 {
		t.Errorf("StreamCheck(list for the caller's tenant) = %v, want an answer", got)
	}
}

// TestThrottledListEndsAtItsTimeout stops the clock, so the caller stays above its rate limit. A
// client may send a list although it isn't invited to, for example because the limit is new.
func TestThrottledListEndsAtItsTimeout(t *testing.T) {
	list := parseCallers(t, "callers:\n  shop: {token_sha256: "+callers.HashToken("shop")+
		", roles: [check], max_checks_per_second: 2}\n")
	now := time.Now()
	r := newRig(t, func(o *Options) {
		o.Callers = callers.Fixed(list)
		o.Now = func() time.Time { return now }
	})
	stream := listStream{must[consentv1.PermissionService_StreamCheckClient](t)(
		r.permissions.StreamCheck(as(background(t), "shop")))}
	if headers, err := stream.Header(); err != nil || headers[wire.ListsHeader] != nil {
		t.Errorf("Header() = %v, %v, want no %s under a rate limit", headers, err, wire.ListsHeader)
	}

	// The first list is admitted on credit.
	if got := stream.call(t, askList(1, anna, anna, anna)); got.GetList() == nil {
		t.Fatalf("StreamCheck(first list) = %v, want an answer", got)
	}
	const requests = `consentd_caller_requests_total{caller="shop"} 3` + "\n"
	if !strings.Contains(r.metrics(t), requests) {
		t.Errorf("metrics don't contain %q", requests)
	}

	request := askList(2, anna)
	request.List.TimeoutMs = 1
	wantListError(t, stream.call(t, request), codes.DeadlineExceeded, "DEADLINE_EXCEEDED")
}

func TestListIsCountedAsSegment(t *testing.T) {
	r := newRig(t)
	stream := openListStream(background(t), t, r)

	unknown, incomplete := askList(2, anna, anna), askList(3, anna)
	unknown.List.Segment.Permission = "no/such"
	incomplete.List.Segment = nil
	for _, request := range []*consentv1.StreamCheckRequest{
		askList(1, anna, anna, anna), unknown, incomplete,
	} {
		stream.call(t, request)
	}
	stream.wantCheckPasses(t, "")
	_ = stream.CloseSend() // wantCounted waits for the end of the stream

	wantCounted(t, r.server, r.registry, counted{
		"check answered":                      1,
		"segment answered":                    3,
		"segment rejected UNKNOWN_PERMISSION": 2,
		"segment rejected INVALID_ARGUMENT":   1,
	})
}

// TestChecksPassPacedLists fills a stream with lists that wait for a round. Without pacing, a list
// would be answered before the check.
func TestChecksPassPacedLists(t *testing.T) {
	r := newIntakeRig(t, socketKinds[0])
	stream := openListStream(background(t), t, r.rig)
	release := r.scheduler.hold()

	for id := range uint64(maxDeferredQuestions) {
		stream.send(t, askList(id, anna))
	}
	testwait.For(t, "a list to wait", func() bool { return r.scheduler.rounds.Load() > 0 })
	wantListError(t, stream.call(t, askList(0, anna)), codes.ResourceExhausted, "OVERLOADED")
	stream.wantCheckPasses(t, "")

	release()
	for range maxDeferredQuestions {
		if got := stream.next(t); got.GetList() == nil {
			t.Fatalf("StreamCheck(paced list) = %v, want an answer", got)
		}
	}
	if got := stream.call(t, askList(0, anna)); got.GetList() == nil {
		t.Errorf("StreamCheck(list after the flood) = %v, want an answer", got)
	}
}

// TestLongListsWaitForRoom parks a list that fills the stream. The stream must not park the next
// one too, so that one reaches its timeout before the check behind it is read.
func TestLongListsWaitForRoom(t *testing.T) {
	r := newIntakeRig(t, socketKinds[0])
	stream := openListStream(background(t), t, r.rig)
	release := sync.OnceFunc(r.scheduler.hold())
	defer release()
	ids := slices.Repeat([]string{strings.Repeat("u", 20)}, 100_000)

	stream.send(t, askList(1, ids...))
	hurried := askList(2, ids...)
	hurried.List.TimeoutMs = 1
	stream.send(t, hurried)
	check := &consentv1.CheckRequest{Subject: anna, Permissions: []string{"crm_storage"}}
	stream.send(t, ask(3, check))

	wantListError(t, stream.next(t), codes.DeadlineExceeded, "DEADLINE_EXCEEDED")
	if got := stream.next(t); got.GetCheck() == nil {
		t.Fatalf("second response = %v, want the check's answer", got)
	}

	// A list without a timeout is answered, however long it waits.
	stream.send(t, askList(4, ids...))
	release()
	for _, id := range []uint64{1, 4} {
		got := stream.next(t)
		if got.GetCorrelationId() != id || int(got.GetList().GetSubjects()) != len(ids) {
			t.Errorf("response = %v, want the answers to list %d", got, id)
		}
	}
}

// TestListsOfClientsNeverDelayChecks parks as many lists as a client sends, of its largest size.
func TestListsOfClientsNeverDelayChecks(t *testing.T) {
	const lists = 32
	for name, ids := range map[string][]string{
		"128 KiB from Go":  slices.Repeat([]string{strings.Repeat("u", 64)}, 2_000),
		"32 KiB from Java": slices.Repeat([]string{"u"}, 32<<10/len(`"u",`)),
	} {
		t.Run(name, func(t *testing.T) {
			r := newIntakeRig(t, socketKinds[0])
			stream := openListStream(background(t), t, r.rig)
			release := sync.OnceFunc(r.scheduler.hold())
			defer release()

			for id := range uint64(lists) {
				stream.send(t, askList(id, ids...))
			}
			stream.wantCheckPasses(t, "")

			release()
			for range lists {
				if got := stream.next(t); got.GetList() == nil {
					t.Fatalf("StreamCheck(list) = %v, want an answer", got)
				}
			}
		})
	}
}
