package server

import (
	"slices"
	"testing"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/limits"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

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
		t.Fatalf("the valid question has no answer: %v", reply)
	}
	for _, large := range []*consentv1.StreamCheckResponse{reply, reply.GetAlso()[1]} {
		wantStatus(t, status.FromProto(large.GetStatus()), codes.ResourceExhausted,
			"MESSAGE_TOO_LARGE")
	}
}

// FuzzBlankLargeChecks puts a large check between arbitrary bytes. Afterwards the request is as
// before, or its check can't be answered.
func FuzzBlankLargeChecks(f *testing.F) {
	encode := func(r *consentv1.StreamCheckRequest) []byte {
		return must[[]byte](f)(proto.Marshal(r))
	}
	valid := &consentv1.CheckRequest{Tenant: "t", Subject: "s", Permissions: []string{"p"}}
	f.Add([]byte{}, must[[]byte](f)(proto.Marshal(valid)), []byte{})
	f.Add([]byte{}, []byte{}, encode(ask(1, valid)))
	f.Add(encode(ask(1, valid)), []byte{0xff}, []byte{3<<3 | 2, 0})
	list := must[[]byte](f)(proto.Marshal(&consentv1.CheckRequest{
		AlsoKnownAs: []string{string(make([]byte, limits.MaxCheckBytes))},
	}))

	f.Fuzz(func(t *testing.T, before, inCheck, after []byte) {
		data := protowire.AppendTag(slices.Clone(before), checkField, protowire.BytesType)
		data = append(protowire.AppendBytes(data, slices.Concat(inCheck, list)), after...)
		sent, blanked := new(consentv1.StreamCheckRequest), new(consentv1.StreamCheckRequest)
		err := proto.Unmarshal(data, sent)
		blankLargeChecks(data)
		if err != nil {
			return
		}

		if err := proto.Unmarshal(data, blanked); err != nil {
			t.Fatal(err)
		}
		check := blanked.GetCheck()
		if !proto.Equal(check, sent.GetCheck()) && len(check.GetPermissions()) > 0 {
			t.Error("a changed check still has permissions")
		}
		if check.GetTenant() != sent.GetCheck().GetTenant() {
			t.Errorf("the tenant has become %q", check.GetTenant())
		}
	})
}
