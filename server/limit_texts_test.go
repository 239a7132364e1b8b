package server

import (
	"fmt"
	"regexp"
	"runtime"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"
	"google.golang.org/protobuf/types/known/emptypb"
)

// TestOversizedTextsCostLittle replaces each text in single quotes by an oversized one. No call may
// decode that text over and over, or copy it for each element of a list.
func TestOversizedTextsCostLittle(t *testing.T) {
	r := newGuardRig(t)
	r.mustPut(t, defaultTenant, formPolicy)

	var names []string
	for i := range 300 {
		names = append(names, fmt.Sprintf(`"vendor%d"`, i))
	}
	const signals = `"signals": {"gpc": true, "tc_string": '', "gpp": ''}`
	parts := strings.NewReplacer(
		"NOW", time.Now().Format(`"`+time.RFC3339+`"`),
		"NAMES", strings.Join(names, ","),
		"SIGNALS", signals,
		"PROOF", `"evidence": {"method": 1, "source": 'shop', "reference": 'forms/1'}`,
		"EVENTS", `[{"subject": 'anna', "kind": "EVENT_KIND_WITHDRAWN",
			"scope": {"permissions": ['ads']}, "evidence": {"source": 'a', "reference": 'b'}},
			{"subject": 'anna', "kind": "EVENT_KIND_LINKED", "linked": ['bo']}]`,
		"QUESTION", `"subject": 'anna', "also_known_as": ['bo'], `+signals,
	)

	// A semicolon separates the messages of a stream.
	for method, request := range map[string]string{
		"PermissionService/Check":      `{"tenant": '', QUESTION, "permissions": ['ads']}`,
		"PermissionService/BatchCheck": `{"questions": [{QUESTION}], "permissions": ['ads']}`,
		"PermissionService/Explain":    `{QUESTION, "permissions": ['ads'], "suppose": EVENTS}`,
		"PermissionService/Compare": `{"decisions": [
			{QUESTION, "permission": 'ads', "decision": 1}]}`,
		"PermissionService/CheckSegment": `{"segment": {"permission": 'ads'}};
			{"subjects": {"ids": ['anna']}}`,
		"PermissionService/CheckDeletion": `{"permission": 'ads', "ids_to_match": ['anna'],
			"owners": [{"subject": 'anna', "also_known_as": ['bo']}]}`,
		"RecordService/WriteEvents": `{"request_id": '', "events": EVENTS, "compared": ['bo']}`,
		"RecordService/RecordForm": `{"subject": 'anna', "refused": ['ads'],
			"granted": ['stats', NAMES], "submitted_at": NOW, PROOF}`,
		"RecordService/RecordUses": `{"permission": 'ads', "source": 'mailer', "used_at": NOW,
			"subjects": {"ids": ['anna', NAMES]}}`,
		"RecordService/RecordSignal": `{"subject": 'anna', SIGNALS}`,
		"RecordService/ImportEvents": `{"import": {}}; {"rows": {"rows": [{"events": EVENTS}]}}`,
		"RecordService/CountRecords": `{"subjects": ['anna']}`,
		"RecordService/GetRecord":    `{"subject": 'anna'}`,
		"RecordService/ListEvents":   `{"subject": 'anna', "page_token": ''}`,
	} {
		request = parts.Replace(request)
		usual := r.allocatedBy(t, method, request)

		oversized := "anna%" + strings.Repeat("25", 50_000) + "40example.com"
		for _, at := range regexp.MustCompile(`'[^']*'`).FindAllStringIndex(request, -1) {
			got := r.allocatedBy(t, method, request[:at[0]+1]+oversized+request[at[1]-1:])
			if got > usual+20<<20 {
				t.Errorf("%s allocates %d MiB for 100 KB after %s, want at most 20 more than %d",
					method, got>>20, request[max(at[0]-20, 0):at[0]], usual>>20)
			}
		}
	}
}

// allocatedBy makes a call, and returns the number of bytes that the process allocates meanwhile.
func (r *guardRig) allocatedBy(t *testing.T, method, messages string) uint64 {
	t.Helper()
	name := protoreflect.FullName("consent.v1." + strings.ReplaceAll(method, "/", "."))
	found := must[protoreflect.Descriptor](t)(protoregistry.GlobalFiles.FindDescriptorByName(name))

	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	stream := must[grpc.ClientStream](t)(r.conn.NewStream(background(t),
		&grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, "/consent.v1."+method))
	for text := range strings.SplitSeq(strings.ReplaceAll(messages, "'", `"`), ";") {
		request := dynamicpb.NewMessage(found.(protoreflect.MethodDescriptor).Input())
		if err := protojson.Unmarshal([]byte(text), request); err != nil {
			t.Fatalf("%s: %v", method, err)
		}
		_ = stream.SendMsg(request) // the server may reject the call early
	}

	err := stream.CloseSend()
	for err == nil {
		err = stream.RecvMsg(new(emptypb.Empty))
	}
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}
