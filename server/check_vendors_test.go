package server

import (
	"slices"
	"strings"
	"testing"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// TestCheckVendors sends vendor lists to every check endpoint. The TC string in agreed allows
// vendors 2, 32 and 52, and the policy's own vendor 755.
func TestCheckVendors(t *testing.T) {
	r := newRig(t)
	withdrawn := eventOf("withdrawn", consentv1.EventKind_EVENT_KIND_WITHDRAWN, web)
	r.write(t, grant(anna, web), withdrawn)
	const consented = consentv1.Reason_REASON_CONSENT
	const invalid = consentv1.Reason_REASON_SIGNAL_INVALID
	tests := []struct {
		name, subject, text string
		vendors, allowed    []uint32
		want                consentv1.Reason
	}{
		{"all agreed to", "nobody", agreed, []uint32{755, 2}, []uint32{2, 755}, consented},
		{"one not shown", anna, agreed, []uint32{2, 12, 755}, []uint32{2, 755}, invalid},
		{"twice the same", anna, agreed, []uint32{52, 52}, []uint32{52}, consented},
		{
			"after a withdrawal", "withdrawn", agreed, []uint32{2, 755}, nil,
			consentv1.Reason_REASON_WITHDRAWN,
		},
		{"refused", anna, refused, []uint32{2, 755}, nil, consentv1.Reason_REASON_SIGNAL_REFUSED},
		// Recorded consent covers only the policy's own vendor.
		{"without a string", anna, "", []uint32{2, 755}, []uint32{755}, invalid},
		{"an unreadable string", anna, "C", []uint32{2, 755}, nil, invalid},
	}
	for endpoint, check := range everyCheck(t, r) {
		for _, tt := range tests {
			t.Run(endpoint+"/"+tt.name, func(t *testing.T) {
				got := check(&consentv1.CheckRequest{
					Subject: tt.subject, Permissions: []string{web},
					Signals: &consentv1.Signals{TcString: tt.text, Vendors: tt.vendors},
				})
				if diff := cmp.Diff(tt.allowed, got.vendors); got.err != nil ||
					got.reason != tt.want ||
					diff != "" || int(got.considered.GetVendors()) != len(tt.vendors) {
					t.Errorf("%s() = %v (considered %v), %v, want %v; allowed vendors diff (-want "+
						"+got):\n%s", endpoint, got.reason, got.considered, got.err, tt.want, diff)
				}
			})
		}
		for name, vendors := range map[string][]uint32{
			"too many": make([]uint32, 1001), "zero": {755, 0}, "no id": {1 << 16},
		} {
			got := check(&consentv1.CheckRequest{
				Subject: anna, Permissions: []string{web},
				Signals: &consentv1.Signals{TcString: agreed, Vendors: vendors},
			})
			if status.Code(got.err) != codes.InvalidArgument {
				t.Errorf("%s() with invalid vendors (%s) = %v, %v, want InvalidArgument",
					endpoint, name, got.reason, got.err)
			}
		}
	}
}

// TestVendorsInOneRequest checks that one request with 1,000 vendors gives the same result as
// 1,000 single-vendor requests.
func TestVendorsInOneRequest(t *testing.T) {
	r := newRig(t)
	single := &consentv1.BatchCheckRequest{Permissions: []string{web}}
	list := &consentv1.CheckRequest{
		Subject: anna, Permissions: []string{web}, Signals: &consentv1.Signals{TcString: agreed},
	}
	for id := range uint32(1000) {
		list.Signals.Vendors = append(list.Signals.Vendors, 1000-id)
		single.Questions = append(single.Questions, &consentv1.CheckQuestion{
			Subject: anna, Signals: &consentv1.Signals{TcString: agreed, Vendors: []uint32{1 + id}},
		})
	}
	var want []uint32
	for i, item := range must[*consentv1.BatchCheckResponse](t)(
		r.permissions.BatchCheck(background(t), single)).GetItems() {
		if item.GetResults()[0].GetAnswer().GetAllowed() {
			want = append(want, uint32(1+i))
		}
	}
	reply := must[*consentv1.CheckResponse](t)(r.permissions.Check(background(t), list))
	got := reply.GetResults()[0].GetAnswer().GetAllowedVendors()
	if len(want) == 0 || !slices.Equal(got, want) {
		t.Errorf("Check() allowed vendors = %d, want the non-empty single-vendor result %d",
			got, want)
	}
}

// TestVendorsWithoutRegistrationsWarnOnce checks that missing vendor registrations are logged only
// once. It uses a fresh server for each endpoint.
func TestVendorsWithoutRegistrationsWarnOnce(t *testing.T) {
	for endpoint := range everyCheck(t, newRig(t)) {
		r := newRig(t)
		check := everyCheck(t, r)[endpoint]
		for i, vendors := range [][]uint32{nil, {2}, {2, 32}} {
			got := check(&consentv1.CheckRequest{
				Subject: anna, Permissions: []string{web},
				Signals: &consentv1.Signals{TcString: agreed, Vendors: vendors},
			})
			n := strings.Count(r.log.String(), "key=tcf.vendors")
			if got.err != nil || n != min(i, 1) {
				t.Errorf("%s(vendors %v): got %d warnings and error %v, want %d and nil",
					endpoint, vendors, n, got.err, min(i, 1))
			}
		}
	}
}

// TestExplainDeniedVendor checks that the explanation cites the vendor's registration rather than
// the TC string, which is valid.
func TestExplainDeniedVendor(t *testing.T) {
	r := newRig(t)
	r.memory.put(t, defaultTenant, `
tcf: {vendor: 755, consent: [1, 3, 4], vendors: {32: {consent: [1]}}}
purposes: {ads: {bases: [consent], tcf: [1, 3, 4]}}`)

	for vendor, want := range map[uint32][2]string{
		32: {"vendor 32 isn't registered for purpose 3", "only to the allowed vendors"},
		52: {"vendor 52 isn't listed under tcf.vendors in the policy", "--vendor 52"},
	} {
		reply, err := r.permissions.Explain(background(t), &consentv1.ExplainRequest{
			Subject: anna, Permissions: []string{"ads"},
			Signals: &consentv1.Signals{TcString: agreed, Vendors: []uint32{vendor}},
		})
		if err != nil {
			t.Fatal(err)
		}

		isExplained := func(f *consentv1.FailedCondition) bool {
			return f.GetSummary() == want[0] && strings.Contains(f.GetAdvice(), want[1])
		}
		failed := reply.GetExplanations()[0].GetFailed()
		if !slices.ContainsFunc(failed, isExplained) {
			t.Errorf("Explain(vendor %d) failed conditions = %v, want summary and advice %q",
				vendor, failed, want)
		}
	}
}
