package server

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrace"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"github.com/consentd/consentd/server/internal/convert"
	"github.com/consentd/consentd/server/internal/gateway"
	"github.com/consentd/consentd/server/transport"
	statuspb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding/gzip"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

// listPath is the field path from a request to one of its repeated fields.
type listPath []protoreflect.FieldDescriptor

func (p listPath) list() protoreflect.FieldDescriptor { return p[len(p)-1] }

// String formats the path as it appears in error messages.
func (p listPath) String() string {
	var path strings.Builder
	for _, parent := range p[:len(p)-1] {
		path.WriteString(parent.TextName())
		if parent.IsList() {
			path.WriteString("[0]")
		}
		path.WriteString(".")
	}
	return path.String() + p.list().TextName()
}

// json returns a JSON request whose list has the given number of empty elements.
func (p listPath) json(elements int) string {
	element := "0"
	switch p.list().Kind() {
	case protoreflect.MessageKind:
		element = "{}"
	case protoreflect.StringKind:
		element = `""`
	}

	text := strings.Repeat(element+",", elements-1) + element
	for _, field := range slices.Backward(p) {
		if field.IsList() {
			text = "[" + text + "]"
		}
		text = `{"` + field.TextName() + `":` + text + "}"
	}
	return text
}

// binary is like json, but uses the protobuf wire format.
func (p listPath) binary(elements int) []byte {
	wrap := func(field protoreflect.FieldDescriptor, content []byte) []byte {
		tag := protowire.AppendTag(nil, field.Number(), protowire.BytesType)
		return protowire.AppendBytes(tag, content)
	}

	data := bytes.Repeat(wrap(p.list(), nil), elements)
	if p.list().IsPacked() {
		data = wrap(p.list(), make([]byte, elements))
	}
	for _, parent := range slices.Backward(p[:len(p)-1]) {
		data = wrap(parent, data)
	}
	return data
}

// listsIn returns the paths of all repeated fields in a message. It follows recursive fields only
// once.
func listsIn(message protoreflect.MessageDescriptor, parents listPath) (all []listPath) {
	for i := range message.Fields().Len() {
		field := message.Fields().Get(i)
		if slices.Contains(parents, field) {
			continue
		}
		path := append(slices.Clone(parents), field)
		if field.IsList() {
			all = append(all, path)
		}
		if field.Message() != nil {
			all = append(all, listsIn(field.Message(), path)...)
		}
	}
	return all
}

// listsOfCalls returns the repeated fields of every API request, keyed by full method name.
func listsOfCalls(t *testing.T) map[string][]listPath {
	t.Helper()
	lists := map[string][]listPath{}
	protoregistry.GlobalFiles.RangeFilesByPackage("consent.v1",
		func(file protoreflect.FileDescriptor) bool {
			for i := range file.Services().Len() {
				methods := file.Services().Get(i).Methods()
				for j := range methods.Len() {
					name := must[transport.Method](t)(transport.MethodOf(methods.Get(j))).Name
					lists[name] = listsIn(methods.Get(j).Input(), nil)
				}
			}
			return true
		})
	return lists
}

func TestEveryListHasALimit(t *testing.T) {
	unused := maps.Clone(listLimits)
	for _, paths := range listsOfCalls(t) {
		for _, path := range paths {
			name := path.list().FullName()
			delete(unused, name)
			if _, isListed := listLimits[name]; !isListed {
				t.Errorf("%s has no limit: add it to listLimits", name)
			}
		}
	}
	for name := range unused {
		t.Errorf("listLimits has an unused entry for %s", name)
	}
}

func TestEveryMethodHasASchema(t *testing.T) {
	server := newRig(t).server
	large := []byte("{}" + strings.Repeat(" ", convert.MaxCheckBytes))

	for name, service := range server.grpc.GetServiceInfo() {
		for _, method := range service.Methods {
			if err := server.limiter.CheckJSON("/"+name+"/"+method.Name, large); err != nil {
				t.Error(err)
			}
		}
	}
}

// encodedCodec sends pre-encoded bytes without copying them, to minimize client-side allocations.
type encodedCodec struct{ wire.Codec }

func (encodedCodec) Marshal(v any) (mem.BufferSlice, error) {
	return mem.BufferSlice{mem.SliceBuffer(v.([]byte))}, nil
}

// sendBinary sends one encoded request that is expected to fail. It returns the call's status or,
// for StreamCheck, the status of the last check.
func (r *rig) sendBinary(t *testing.T, method string, request []byte) *status.Status {
	t.Helper()
	stream := must[grpc.ClientStream](t)(r.conn.NewStream(background(t),
		&grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, method,
		grpc.ForceCodecV2(encodedCodec{wire.NewCodec()})))
	if err := stream.SendMsg(request); err != nil {
		t.Fatal(err)
	}
	if err := stream.CloseSend(); err != nil {
		t.Fatal(err)
	}

	reply := new(consentv1.StreamCheckResponse)
	if err := stream.RecvMsg(reply); err != nil {
		return status.Convert(err)
	}
	if further := reply.GetAlso(); len(further) > 0 {
		reply = further[len(further)-1]
	}
	return status.FromProto(reply.GetStatus())
}

// sendJSON posts a request that is expected to fail and returns the status.
func (r *httpRig) sendJSON(t *testing.T, path, request string) *status.Status {
	t.Helper()
	reply, body := r.do(t, r.request(t, http.MethodPost, path, request))
	s := new(statuspb.Status)
	if err := protojson.Unmarshal([]byte(body), s); err != nil {
		t.Fatalf("failed to parse the %s response as a Status: %v; body: %.300s",
			reply.Status, err, body)
	}
	return status.FromProto(s)
}

// wantCheap fails the test if call allocates more than five times the request size. It skips the
// check under the race detector, where io.ReadAll alone allocates about twice as much, so "make
// test" reruns these tests without -race.
func wantCheap(t *testing.T, size int, call func() *status.Status) *status.Status {
	t.Helper()
	if testrace.Enabled() {
		return call()
	}

	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	s := call()
	runtime.ReadMemStats(&after)

	times := float64(after.TotalAlloc-before.TotalAlloc) / float64(size)
	t.Logf("allocated %.1f times the request's %d bytes", times, size)
	if times > 5 {
		t.Errorf("allocated %.1fx the request size, want at most 5x (status: %v)", times, s)
	}
	return s
}

// atReplicaAndSidecar runs test against a replica and a sidecar. The subtests run sequentially so
// that they can measure allocations.
func atReplicaAndSidecar(t *testing.T, test func(*testing.T, *httpRig)) {
	t.Helper()
	t.Run("replica", func(t *testing.T) { test(t, newHTTPRig(t)) })
	t.Run("sidecar", func(t *testing.T) {
		test(t, newHTTPRig(t, func(o *Options) { behindSidecar(t, o) }))
	})
}

func TestLongListsAreRefusedCheaply(t *testing.T) {
	testlong.Skip(t)
	if testrace.Enabled() {
		t.Skip("too slow with -race; 'make test' runs this test without it")
	}

	const elements = 400_000
	atReplicaAndSidecar(t, func(t *testing.T, r *httpRig) {
		t.Helper()
		r.check(t, anna, "crm_storage") // warm up the connection's buffers
		for method, paths := range listsOfCalls(t) {
			for _, path := range paths {
				limit := listLimitOf(method, path.list())
				want := fmt.Sprintf("%s: %d elements, but the limit is %d: %s", path, elements,
					limit.Each, limit.Remedy)
				wantRefusal := func(t *testing.T, s *status.Status) {
					t.Helper()
					if s.Message() != want {
						t.Errorf("status = %v, want message %q", s, want)
					}
					if method == consentv1.PermissionService_Check_FullMethodName {
						wantStatus(t, s, codes.ResourceExhausted, "MESSAGE_TOO_LARGE")
					} else {
						wantStatus(t, s, codes.InvalidArgument, "INVALID_ARGUMENT")
					}
				}

				t.Run("gRPC"+method+"/"+path.String(), func(t *testing.T) {
					request := path.binary(elements)
					s := wantCheap(t, len(request), func() *status.Status {
						return r.sendBinary(t, method, request)
					})
					if strings.HasPrefix(strings.TrimPrefix(want, "also[0]."), "check.") {
						// On a shared stream, only the oversized check fails.
						wantStatus(t, s, codes.ResourceExhausted, "MESSAGE_TOO_LARGE")
					} else {
						wantRefusal(t, s)
					}
				})
				if pathOf(method) == "" {
					continue
				}
				t.Run("HTTP"+method+"/"+path.String(), func(t *testing.T) {
					request := path.json(elements)
					wantRefusal(t, wantCheap(t, len(request), func() *status.Status {
						return r.sendJSON(t, pathOf(method), request)
					}))
				})
			}
		}
	})
}

// jsonList returns a JSON array that repeats element the given number of times.
func jsonList(element string, times int) string {
	return "[" + strings.Repeat(element+",", times-1) + element + "]"
}

func TestLargeJSONIsRefusedCheaply(t *testing.T) {
	testlong.Skip(t)
	const (
		batch   = consentv1.PermissionService_BatchCheck_FullMethodName
		check   = consentv1.PermissionService_Check_FullMethodName
		explain = consentv1.PermissionService_Explain_FullMethodName
		stream  = consentv1.PermissionService_StreamCheck_FullMethodName
		imports = consentv1.RecordService_ImportEvents_FullMethodName
	)
	million := jsonList("{}", 1_000_000)
	names := `{"permissions":` + jsonList(`"abcdefgh"`, 64) + `}`
	tests := []struct{ name, method, request, want string }{
		{
			"a whole audience", batch,
			`{"questions":` + jsonList(`{"subject":"c-1234567"}`, 600_000) + `}`,
			"ResourceExhausted desc = questions: 600000 elements, but the limit is 10000",
		},
		{"an escaped name", batch, `{"\u0071uestions":` + million + `}`, "questions: 1000000"},
		{
			"a name in camel case", check, `{"alsoKnownAs":` + jsonList(`""`, 1_000_000) + `}`,
			"also_known_as: 1000000",
		},
		{"cut off", batch, `{"questions":` + million[:len(million)-1], "questions: 1000000"},
		{"a misspelled name", batch, `{"question":` + million + `}`, `did you mean "questions"`},
		{"a list for a message", batch, `{"questions":[` + million + `]}`, "must be an object"},
		{"a list for a text", batch, `{"tenant":` + million + `}`, "must be a string"},
		{"a list for the request", batch, million, "must be an object"},
		{
			"many lists, each too long", batch,
			`{"questions":` + jsonList(`{"also_known_as":`+jsonList(`""`, 100)+`}`, 10_000) + `}`,
			"questions[0].also_known_as: 100 elements",
		},
		{
			"too many answers", batch,
			`{"questions":` + jsonList(`{"permissions":`+jsonList(`""`, 64)+`}`, 10_000) + `}`,
			"640000 elements in total, but the limit is 100000",
		},
		{
			"a tree", explain,
			`{"also":` + jsonList(`{"also":`+jsonList("{}", 900)+`}`, 900) + `}`,
			"810900 elements in total, but the limit is 999",
		},
		{
			"a chain", stream,
			strings.Repeat(`{"also":[`, 100_000) + strings.Repeat("]}", 100_000),
			"also: nested over 32 levels deep",
		},
		{
			"lists within their limits", imports,
			`{"rows":{"rows":` + jsonList(`{"events":`+jsonList(`{"scope":`+names+`}`, 10)+`}`,
				1000) + `}}`,
			"the message is too large",
		},
		{
			"a check with a list that no handler limits", check,
			`{"signals":{"gpp_sid":` + jsonList("0", 1_000_000) + `}}`, "the limit is 1000",
		},
	}

	r := newHTTPRig(t)
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			s := wantCheap(t, len(test.request), func() *status.Status {
				return r.sendJSON(t, pathOf(test.method), test.request)
			})
			if !strings.Contains(s.String(), test.want) {
				t.Errorf("status = %v, want it to contain %q", s, test.want)
			}
		})
	}
}

// TestRepeatedTenantIsCheap checks that repeating the tenant field doesn't make the decoder
// preallocate memory for batch items.
func TestRepeatedTenantIsCheap(t *testing.T) {
	r := newRig(t)
	r.check(t, anna, "crm_storage") // warm up the connection's buffers
	request := bytes.Repeat([]byte{1<<3 | 2, 0}, 1_000_000)
	s := wantCheap(t, len(request), func() *status.Status {
		return r.sendBinary(t, consentv1.PermissionService_BatchCheck_FullMethodName, request)
	})
	wantViolation(t, s.Err(), "questions")
}

// TestSlightExcessReachesHandler checks that lists slightly over their limit are left to the
// handler, even in requests large enough for the limiter to inspect.
func TestSlightExcessReachesHandler(t *testing.T) {
	r := newRig(t)
	batch := &consentv1.BatchCheckRequest{Permissions: []string{"crm_storage"}}
	for range 9999 {
		batch.Questions = append(batch.Questions, &consentv1.CheckQuestion{
			Subject: "c-1", AlsoKnownAs: strings.Fields("a b c d e f g h i j"),
		})
	}
	batch.Questions = append(batch.Questions, &consentv1.CheckQuestion{Subject: "c-2"})
	items := must[*consentv1.BatchCheckResponse](t)(
		r.permissions.BatchCheck(background(t), batch)).GetItems()
	if items[0].GetStatus() == nil || items[9999].GetStatus() != nil {
		t.Errorf("BatchCheck() items = %v and %v, want an error only for the first (too many "+
			"aliases)", items[0], items[9999])
	}

	batch.Questions = append(batch.Questions, new(consentv1.CheckQuestion))
	_, err := r.permissions.BatchCheck(background(t), batch)
	const want = "questions: expected 1 to 10000, got 10001"
	if got := status.Convert(err).Message(); got != want {
		t.Errorf("BatchCheck(10001 items) = %v, want %q", err, want)
	}
}

func TestLimitsOfOtherPackages(t *testing.T) {
	vendors := slices.Repeat([]uint32{1}, maxVendors+1)
	if checkVendors(vendors[1:]) != nil || checkVendors(vendors) == nil {
		t.Errorf("checkVendors() limit does not match maxVendors (%d)", maxVendors)
	}

	withdrawal := eventOf(anna, consentv1.EventKind_EVENT_KIND_WITHDRAWN, "p")
	for i := range maxScopeNames + 1 {
		withdrawal.Scope.Purposes = append(withdrawal.Scope.Purposes, fmt.Sprint("p", i))
		if _, err := convert.Event(withdrawal); (err == nil) != (i < maxScopeNames) {
			t.Errorf("Event(scope with %d names) = %v, want an error only above %d names",
				i+1, err, maxScopeNames)
		}
	}
}

// TestIgnoredListsAreAccepted checks that an opt-out is still recorded if a list that the RPC
// ignores exceeds its limit but stays within the slack.
func TestIgnoredListsAreAccepted(t *testing.T) {
	r := newRig(t)
	_, err := r.records.RecordSignal(background(t), &consentv1.RecordSignalRequest{
		Subject: anna, Signals: &consentv1.Signals{Gpc: true, Vendors: make([]uint32, 60_000)},
	})
	if err != nil {
		t.Errorf("RecordSignal(60,000 vendors) = %v, want nil", err)
	}

	_, err = r.records.WriteEvents(background(t), &consentv1.WriteEventsRequest{
		Events:   []*consentv1.Event{eventOf(anna, consentv1.EventKind_EVENT_KIND_SUPPRESSED)},
		Compared: make([]string, 60_000),
	})
	if err != nil {
		t.Errorf("WriteEvents(60,000 compared entries) = %v, want nil", err)
	}
}

func TestGzipOverGRPC(t *testing.T) {
	r := newRig(t)
	ask := func(questions int) error {
		one := &consentv1.CheckQuestion{Subject: "c-1"}
		_, err := r.permissions.BatchCheck(background(t), &consentv1.BatchCheckRequest{
			Permissions: []string{"crm_storage"},
			Questions:   slices.Repeat([]*consentv1.CheckQuestion{one}, questions),
		}, grpc.UseCompressor(gzip.Name))
		return err
	}

	if err := ask(10_000); err != nil {
		t.Error(err)
	}
	wantViolation(t, ask(100_000), "questions")
	if err := ask(1_000_000); status.Code(err) != codes.ResourceExhausted {
		t.Errorf("BatchCheck(7 MB uncompressed) = %v, want ResourceExhausted", err)
	}
}

// payloadRecorder is a stats handler that records the type of the last request.
type payloadRecorder struct{ last atomic.Value }

func (*payloadRecorder) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context {
	return ctx
}

func (*payloadRecorder) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context {
	return ctx
}

func (*payloadRecorder) HandleConn(context.Context, stats.ConnStats) {}

func (p *payloadRecorder) HandleRPC(_ context.Context, event stats.RPCStats) {
	if received, ok := event.(*stats.InPayload); ok {
		p.last.Store(fmt.Sprintf("%T", received.Payload))
	}
}

func TestStatsHandlerGetsTheRequest(t *testing.T) {
	recorder := new(payloadRecorder)
	r := newRig(t, func(o *Options) { o.StatsHandler = recorder })
	r.write(t, grant(anna, "recommendations/web"))
	if got := recorder.last.Load(); got != "*consentv1.WriteEventsRequest" {
		t.Errorf("payload type = %v, want *consentv1.WriteEventsRequest", got)
	}
}

// pathOf returns the HTTP POST path of a gRPC method, or "" if it has none.
func pathOf(method string) string {
	name := strings.ReplaceAll(strings.TrimPrefix(method, "/"), "/", ".")
	found, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(name))
	if err != nil {
		panic(err)
	}

	httpMethod, path := gateway.RouteOf(found.(protoreflect.MethodDescriptor))
	if httpMethod != http.MethodPost {
		return ""
	}
	return path
}

func TestLargeCheckFailsAlone(t *testing.T) {
	r := newRig(t, func(o *Options) { o.RequireTenant = true })
	question := func(id uint64, furtherIDs int) *consentv1.StreamCheckRequest {
		return ask(id, &consentv1.CheckRequest{
			Tenant: defaultTenant, Subject: anna, Permissions: []string{"crm_storage"},
			AlsoKnownAs: make([]string, furtherIDs),
		})
	}
	request := question(1, 200_000)
	request.Also = append(request.Also, question(2, 0), question(3, 200_000))

	stream := must[consentv1.PermissionService_StreamCheckClient](t)(
		r.permissions.StreamCheck(background(t)))
	if err := stream.Send(request); err != nil {
		t.Fatal(err)
	}
	reply := must[*consentv1.StreamCheckResponse](t)(stream.Recv())
	if len(reply.GetAlso()) != 2 || reply.GetAlso()[0].GetCheck() == nil {
		t.Fatalf("StreamCheck() = %v, want 3 responses with a result for the valid check", reply)
	}
	for _, large := range []*consentv1.StreamCheckResponse{reply, reply.GetAlso()[1]} {
		wantStatus(t, status.FromProto(large.GetStatus()), codes.ResourceExhausted,
			"MESSAGE_TOO_LARGE")
	}
}
