package decoding

import (
	"slices"
	"testing"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/convert"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

func must[T any](tb testing.TB) func(T, error) T {
	tb.Helper()
	return func(v T, err error) T {
		tb.Helper()
		if err != nil {
			tb.Fatal(err)
		}
		return v
	}
}

// FuzzBlankLargeChecks embeds an oversized check in arbitrary bytes. blankLargeChecks must either
// leave the check unchanged or invalidate it by clearing its permissions.
func FuzzBlankLargeChecks(f *testing.F) {
	encode := func(r *consentv1.StreamCheckRequest) []byte {
		return must[[]byte](f)(proto.Marshal(r))
	}
	valid := &consentv1.CheckRequest{Tenant: "t", Subject: "s", Permissions: []string{"p"}}
	asked := encode(&consentv1.StreamCheckRequest{CorrelationId: 1, Check: valid})
	f.Add([]byte{}, must[[]byte](f)(proto.Marshal(valid)), []byte{})
	f.Add([]byte{}, []byte{}, asked)
	f.Add(asked, []byte{0xff}, []byte{3<<3 | 2, 0})
	list := must[[]byte](f)(proto.Marshal(&consentv1.CheckRequest{
		AlsoKnownAs: []string{string(make([]byte, convert.MaxCheckBytes))},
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
			t.Errorf("modified check has %d permissions, want 0", len(check.GetPermissions()))
		}
		if check.GetTenant() != sent.GetCheck().GetTenant() {
			t.Errorf("tenant after blankLargeChecks() = %q, want %q",
				check.GetTenant(), sent.GetCheck().GetTenant())
		}
	})
}
