package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/test/testlong"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// everyCall returns, for each tenant-scoped RPC, a function that calls it and returns the error.
func everyCall(
	r *rig, tenant, subject, permission string, c *consentv1.Consistency,
) map[string]func(context.Context) error {
	email := grant(subject, permission)
	list := &consentv1.SubjectList{Ids: []string{subject}}
	return map[string]func(context.Context) error{
		"Check": func(ctx context.Context) error {
			_, err := r.permissions.Check(ctx, &consentv1.CheckRequest{
				Tenant: tenant, Subject: subject, Permissions: []string{permission}, Consistency: c,
			})
			return err
		},
		"BatchCheck": func(ctx context.Context) error {
			_, err := r.permissions.BatchCheck(ctx, &consentv1.BatchCheckRequest{
				Tenant: tenant,
				Questions: []*consentv1.CheckQuestion{
					{Subject: subject, Permissions: []string{permission}},
				},
				Consistency: c,
			})
			return err
		},
		"Compare": func(ctx context.Context) error {
			_, err := r.permissions.Compare(ctx, &consentv1.CompareRequest{
				Tenant: tenant, Consistency: c, Decisions: []*consentv1.OwnDecision{{
					Subject: subject, Permission: permission,
					Decision: consentv1.Decision_DECISION_DENY,
				}},
			})
			return err
		},
		"CheckDeletion": func(ctx context.Context) error {
			_, err := r.permissions.CheckDeletion(ctx, &consentv1.CheckDeletionRequest{
				Tenant: tenant, Permission: permission,
				Owners: []*consentv1.DataOwner{{Subject: subject}},
			})
			return err
		},
		"CheckSegment": func(ctx context.Context) error {
			stream, err := r.permissions.CheckSegment(ctx)
			if err != nil {
				return err
			}
			return exchange(stream.Send, stream.Recv, stream.CloseSend,
				&consentv1.CheckSegmentRequest{Message: &consentv1.CheckSegmentRequest_Segment{
					Segment: &consentv1.Segment{
						Tenant: tenant, Permission: permission, Consistency: c,
					},
				}},
				&consentv1.CheckSegmentRequest{
					Message: &consentv1.CheckSegmentRequest_Subjects{Subjects: list},
				})
		},
		"Explain": func(ctx context.Context) error {
			_, err := r.permissions.Explain(ctx, &consentv1.ExplainRequest{
				Tenant: tenant, Subject: subject, Permissions: []string{permission}, Consistency: c,
				Suppose: []*consentv1.Event{email},
			})
			return err
		},
		"WriteEvents": func(ctx context.Context) error {
			_, err := r.records.WriteEvents(ctx, &consentv1.WriteEventsRequest{
				Tenant: tenant, Events: []*consentv1.Event{email},
			})
			return err
		},
		"WriteEvents to try": func(ctx context.Context) error {
			_, err := r.records.WriteEvents(ctx, &consentv1.WriteEventsRequest{
				Tenant: tenant, Events: []*consentv1.Event{email}, ValidateOnly: true,
			})
			return err
		},
		"RecordForm": func(ctx context.Context) error {
			_, err := r.records.RecordForm(ctx, &consentv1.RecordFormRequest{
				Tenant: tenant, Subject: subject, Refused: []string{permission},
				SubmittedAt: ago(1000 * time.Hour), // before the consents of the other calls
				Evidence: &consentv1.Evidence{
					Method: consentv1.Method_METHOD_WEB_FORM, Source: "settings", Reference: "f/1",
				},
			})
			if reason := errorReason(err); reason == "NO_EFFECT" || reason == "UNCOVERED" {
				return nil // the form is recorded
			}
			return err
		},
		"RecordUses": func(ctx context.Context) error {
			_, err := r.records.RecordUses(ctx, &consentv1.RecordUsesRequest{
				Tenant: tenant, Permission: permission, Subjects: list,
			})
			return err
		},
		"RecordSignal": func(ctx context.Context) error {
			_, err := r.records.RecordSignal(ctx, &consentv1.RecordSignalRequest{
				Tenant: tenant, Subject: subject, Signals: &consentv1.Signals{TcString: agreed},
				OccurredAt: timestamppb.New(agreedAt.Add(time.Hour)),
			})
			return err
		},
		"ImportEvents": func(ctx context.Context) error {
			stream, err := r.records.ImportEvents(ctx)
			if err != nil {
				return err
			}
			return exchange(stream.Send, stream.Recv, stream.CloseSend,
				importStart(&consentv1.Import{Tenant: tenant}), importRows(1, 1,
					func(int) *consentv1.Event { return email }))
		},
		"BeginImport": func(ctx context.Context) error {
			_, err := r.records.BeginImport(ctx, &consentv1.BeginImportRequest{Tenant: tenant})
			return err
		},
		"UndoImport": func(ctx context.Context) error {
			_, err := r.records.UndoImport(ctx, &consentv1.UndoImportRequest{
				Tenant: tenant, Number: 7,
			})
			return err
		},
		"CountRecords": func(ctx context.Context) error {
			_, err := r.records.CountRecords(ctx,
				&consentv1.CountRecordsRequest{Tenant: tenant, Subjects: []string{"stranger"}})
			return err
		},
		"ListImports": func(ctx context.Context) error {
			_, err := r.records.ListImports(ctx,
				&consentv1.ListImportsRequest{Tenant: tenant, Number: 7})
			return err
		},
		"GetRecord": func(ctx context.Context) error {
			_, err := r.records.GetRecord(ctx, &consentv1.GetRecordRequest{
				Tenant: tenant, Subject: subject, Consistency: c,
			})
			return err
		},
		"ListEvents": func(ctx context.Context) error {
			_, err := r.records.ListEvents(ctx, &consentv1.ListEventsRequest{
				Tenant: tenant, Subject: subject, Consistency: c,
			})
			return err
		},
		"Watch": func(ctx context.Context) error {
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			stream, err := r.watch.Watch(ctx)
			if err != nil {
				return err
			}
			start := &consentv1.WatchStart{Tenants: []string{tenant}}
			return exchange(stream.Send, stream.Recv, stream.CloseSend, startMessage(start))
		},
		"Fill": func(ctx context.Context) error {
			at := consent.Revision{Epoch: memoryEpoch}
			if c.GetAtLeast() != "" {
				at, _ = consent.ParseRevision(c.GetAtLeast())
			}
			_, err := r.watch.Fill(ctx, &consentv1.FillRequest{
				Tenant: tenant, Subject: strings.ToLower(strings.TrimSpace(subject)),
				Epoch: at.Epoch, Position: at.Index, Rules: newestRules,
			})
			return err
		},
		"PutPolicy": func(ctx context.Context) error {
			_, err := r.policies.PutPolicy(ctx, &consentv1.PutPolicyRequest{
				Tenant: tenant, Document: testPolicy + "#",
			})
			return err
		},
		"PutPolicy to try": func(ctx context.Context) error {
			_, err := r.policies.PutPolicy(ctx, &consentv1.PutPolicyRequest{
				Tenant: tenant, Document: testPolicy + "#" + permission, ValidateOnly: true,
			})
			return err
		},
		"GetPolicy": func(ctx context.Context) error {
			_, err := r.policies.GetPolicy(ctx, &consentv1.GetPolicyRequest{Tenant: tenant})
			return err
		},
		"ListPolicies": func(ctx context.Context) error {
			_, err := r.policies.ListPolicies(ctx, &consentv1.ListPoliciesRequest{Tenant: tenant})
			return err
		},
	}
}

// everyClusterCall returns, for each cluster management RPC, a function that calls it and returns
// the error.
func everyClusterCall(r *rig, name, address, file string) map[string]func(context.Context) error {
	return map[string]func(context.Context) error{
		"GetClusterStatus": func(ctx context.Context) error {
			_, err := r.cluster.GetClusterStatus(ctx, &consentv1.GetClusterStatusRequest{})
			return err
		},
		"JoinCluster": func(ctx context.Context) error {
			_, err := r.cluster.JoinCluster(ctx, &consentv1.JoinClusterRequest{
				Peers: []string{address},
			})
			return err
		},
		"RemoveMember": func(ctx context.Context) error {
			_, err := r.cluster.RemoveMember(ctx, &consentv1.RemoveMemberRequest{Id: name})
			return err
		},
		"PromoteMember": func(ctx context.Context) error {
			_, err := r.cluster.PromoteMember(ctx, &consentv1.PromoteMemberRequest{Id: name})
			return err
		},
		"DemoteMember": func(ctx context.Context) error {
			_, err := r.cluster.DemoteMember(ctx, &consentv1.DemoteMemberRequest{Id: name})
			return err
		},
		"TransferLeadership": func(ctx context.Context) error {
			_, err := r.cluster.TransferLeadership(ctx, &consentv1.TransferLeadershipRequest{
				Id: name,
			})
			return err
		},
		"SetMaxStaleness": func(ctx context.Context) error {
			_, err := r.cluster.SetMaxStaleness(ctx, &consentv1.SetMaxStalenessRequest{
				MaxStaleness: durationpb.New(time.Minute),
			})
			return err
		},
		"FinalizeUpgrade": func(ctx context.Context) error {
			_, err := r.cluster.FinalizeUpgrade(ctx, &consentv1.FinalizeUpgradeRequest{})
			return err
		},
		"TakeSnapshot": func(ctx context.Context) error {
			_, err := r.cluster.TakeSnapshot(ctx, &consentv1.TakeSnapshotRequest{})
			return err
		},
		"RemoveTenant": func(ctx context.Context) error {
			_, err := r.cluster.RemoveTenant(ctx, &consentv1.RemoveTenantRequest{Tenant: name})
			return err
		},
		"ListTenants": func(ctx context.Context) error {
			_, err := r.cluster.ListTenants(ctx, &consentv1.ListTenantsRequest{})
			return err
		},
		"PurgeTenant": func(ctx context.Context) error {
			_, err := r.cluster.PurgeTenant(ctx, &consentv1.PurgeTenantRequest{Tenant: name})
			return err
		},
		"BackUp": func(ctx context.Context) error {
			_, err := downloadBackup(ctx, r)
			return err
		},
		"Restore": func(ctx context.Context) error {
			_, err := uploadBackup(ctx, r, true, file)
			return err
		},
		"Merge": func(ctx context.Context) error {
			_, err := uploadSource(ctx, r, file)
			return err
		},
		"Introduce": func(ctx context.Context) error {
			_, err := r.discovery.Introduce(ctx, &peerv1.IntroduceRequest{})
			return err
		},
		"Promise": func(ctx context.Context) error {
			_, err := r.discovery.Promise(ctx, &peerv1.PromiseRequest{
				FounderId: name, ClusterId: name, KeyCheck: []byte(file),
			})
			return err
		},
		"Enrol": func(ctx context.Context) error {
			_, err := r.discovery.Enrol(ctx, &peerv1.EnrolRequest{
				NodeId: name, Address: address, KeyCheck: []byte(file),
			})
			return err
		},
	}
}

// TestEveryMethodIsCalled checks that the tests below cover every RPC.
func TestEveryMethodIsCalled(t *testing.T) {
	r := newRig(t)
	called := everyCall(r, "", "", "", nil)
	for name := range called {
		if backendCalls[name] == nil {
			t.Errorf("backendCalls has no entry for %s", name)
		}
	}
	maps.Copy(called, everyClusterCall(r, "", "", ""))
	for service, info := range r.server.grpc.GetServiceInfo() {
		if strings.HasPrefix(service, "grpc.") {
			continue
		}
		for _, method := range info.Methods {
			// StreamCheck reports errors per item, and GetCaller doesn't use the backend.
			if called[method.Name] == nil && method.Name != "StreamCheck" &&
				method.Name != "GetCaller" {
				t.Errorf("%s/%s is missing from everyCall and everyClusterCall",
					service, method.Name)
			}
		}
	}
}

// exchange sends the messages and reads responses until the stream ends.
func exchange[Q, A any](
	send func(Q) error, recv func() (A, error), closeSend func() error, messages ...Q,
) error {
	for _, m := range messages {
		if err := send(m); err != nil && !errors.Is(err, io.EOF) {
			return err
		}
	}
	if err := closeSend(); err != nil {
		return err
	}
	for {
		if _, err := recv(); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
	}
}

// wantOneInfo fails the test unless err has exactly one ErrorInfo in consentd's domain and doesn't
// leak the subject id. A nil error passes.
func wantOneInfo(t *testing.T, err error) {
	t.Helper()
	if err == nil {
		return
	}
	s, infos := status.Convert(err), 0
	for _, detail := range s.Details() {
		if info, ok := detail.(*errdetails.ErrorInfo); ok && info.GetDomain() == Domain &&
			info.GetReason() != "" {
			infos++
		}
	}
	if infos != 1 {
		t.Errorf("got %d ErrorInfo details in %v, want 1", infos, s.Proto())
	}
	if strings.Contains(strings.ToLower(s.Proto().String()), "anna") {
		t.Errorf("status = %v, want it not to contain the subject id", s.Proto())
	}
}

// backendCalls maps each method in everyCall to the backend calls that it depends on.
var backendCalls = map[string][]string{
	"Check":              {"View", "Record"},
	"BatchCheck":         {"View", "Record"},
	"Compare":            {"View", "Record"},
	"CheckDeletion":      {"View", "Record"},
	"CheckSegment":       {"View", "Record"},
	"Explain":            {"View", "Record", "History"},
	"WriteEvents":        {"View", "Write"},
	"WriteEvents to try": {"View", "Preview"},
	"RecordForm":         {"View", "Write", "Record"},
	"RecordUses":         {"View", "Write"},
	"RecordSignal":       {"View", "History", "Write"},
	"ImportEvents":       {"View", "Write"},
	"BeginImport":        {"View", "BeginImport"},
	"UndoImport":         {"View", "UndoImport"},
	"CountRecords":       {"View", "Record", "EachRecord"},
	"ListImports":        {"View", "Imports", "SampleUndo"},
	"GetRecord":          {"View", "Record"},
	"ListEvents":         {"View", "History"},
	"Watch":              {"Changes", "Policy"},
	"Fill":               {"View", "Fill"},
	"PutPolicy":          {"PutPolicy"},
	"PutPolicy to try":   {"View", "Policy", "EachRecord"},
	"GetPolicy":          {"Policy"},
	"ListPolicies":       {"PolicyVersions"},
}

// succeedsWithout reports whether method may succeed even though backendCall fails.
func succeedsWithout(method, backendCall string, failure error) bool {
	switch method + " " + backendCall {
	case "BatchCheck Record", "Compare Record", "ImportEvents Write": // errors are per item
		return true
	case "Watch Changes", "Watch Policy": // the caller may close the stream first
		return true
	case "RecordForm View", "RecordForm Write", "RecordForm Record": // everyCall accepts these
		return errors.Is(failure, apierrors.ErrNoEffect) ||
			errors.Is(failure, apierrors.ErrUncovered)
	case "RecordSignal Write": // a retry that only repeats recorded events
		return errors.Is(failure, consent.ErrRequestReused)
	case "PutPolicy to try Policy": // the tenant has no policy yet
		return errors.Is(failure, consent.ErrUnknownTenant) ||
			errors.Is(failure, consent.ErrUnknownVersion)
	}
	return false
}

// TestEveryErrorHasOneInfo calls every method with several kinds of invalid input and with every
// backend error.
func TestEveryErrorHasOneInfo(t *testing.T) {
	testlong.Skip(t)
	r := newRig(t)
	inputs := []struct {
		name, tenant, subject, permission string
		consistency                       *consentv1.Consistency
	}{
		{"unknown tenant", "nobody", anna, "crm_storage", nil},
		{"invalid tenant name", "Anna@x.de", anna, "crm_storage", nil},
		{"unknown permission", "", anna, "no/such", nil},
		{"a subject for a permission", "", anna, anna, nil},
		{"no subject", "", "", "crm_storage", nil},
		{"a subject too long", "", strings.Repeat("anna", 65), "crm_storage", nil},
		{"no revision", "", anna, "crm_storage",
			&consentv1.Consistency{Requirement: &consentv1.Consistency_AtLeast{AtLeast: anna}}},
		{"another epoch", "", anna, "crm_storage",
			&consentv1.Consistency{Requirement: &consentv1.Consistency_AtLeast{
				AtLeast: consent.Revision{Epoch: 1, Index: 1}.String(),
			}}},
		{"future revision", "", anna, "crm_storage",
			&consentv1.Consistency{Requirement: &consentv1.Consistency_AtLeast{
				AtLeast: consent.Revision{Epoch: memoryEpoch, Index: 1 << 40}.String(),
			}}},
	}
	for _, in := range inputs {
		for name, call := range everyCall(r, in.tenant, in.subject, in.permission, in.consistency) {
			t.Run(in.name+"/"+name, func(t *testing.T) { wantOneInfo(t, call(background(t))) })
		}
	}
	for _, in := range []struct{ name, address, file string }{
		{"", "", ""}, {anna + "\x00", anna, ""},
		{strings.Repeat("anna", 65), "unix://anna", strings.Repeat("anna", 65)},
	} {
		for name, call := range everyClusterCall(r, in.name, in.address, in.file) {
			t.Run("bad input/"+name, func(t *testing.T) { wantOneInfo(t, call(background(t))) })
		}
	}
	failures := []error{errors.New("the bits of anna@example.org have rotted")}
	for _, known := range apierrors.Table {
		if known.Err != nil {
			failures = append(failures, known.Err)
		}
	}
	for _, failure := range failures {
		r.memory.failWith(func(call string) error { return fmt.Errorf("%s: %w", call, failure) })
		for name, call := range everyClusterCall(r, "b", "127.0.0.1:1", "file") {
			err := call(background(t))
			if err == nil {
				t.Errorf("%s() succeeded despite backend error %v, want an error", name, failure)
			}
			wantOneInfo(t, err)
		}
	}
	calls := everyCall(r, "", anna, "crm_storage", nil)
	for name, failing := range backendCalls {
		for _, backendCall := range failing {
			for _, failure := range failures {
				r.memory.failWith(func(call string) error {
					if call == backendCall {
						return fmt.Errorf("%s: %w", call, failure)
					}
					return nil
				})
				err := calls[name](background(t))
				wantOneInfo(t, err)
				if err == nil && !succeedsWithout(name, backendCall, failure) {
					t.Errorf("%s() succeeded although %s failed with %v, want an error",
						name, backendCall, failure)
				}
			}
		}
	}
}

// TestEveryCallNormalizesSubjects calls every method with an unnormalized id, then reads the record
// back using a different spelling.
func TestEveryCallNormalizesSubjects(t *testing.T) {
	r := newRig(t)
	const written, asked = " ANNA@Example.org", "anna@EXAMPLE.org\t"
	for name, call := range everyCall(r, "", written, "recommendations/web", nil) {
		if err := call(background(t)); err != nil {
			t.Errorf("%s(unnormalized id) = %v, want nil", name, err)
		}
	}
	r.memory.mu.Lock()
	for key := range r.memory.subjects {
		if key.subject != anna {
			t.Errorf("stored subject = %q, want %q", key.subject, anna)
		}
	}
	r.memory.mu.Unlock()
	if got := reasonOf(
		t, r.check(t, asked, "recommendations/web"),
	); got != consentv1.Reason_REASON_CONSENT {
		t.Errorf("Check(%q) reason = %v, want CONSENT", asked, got)
	}
}

func requireTenant(o *Options) { o.RequireTenant = true }

// TestRequireTenant calls every tenant-scoped method with and without a tenant.
func TestRequireTenant(t *testing.T) {
	r := newRig(t, requireTenant)
	for name, call := range everyCall(r, "", anna, "recommendations/web", nil) {
		err := call(background(t))
		wantViolation(t, err, "tenant")
		for _, remedy := range []string{"--tenant", "client.WithTenant"} {
			if text := status.Convert(err).Message(); !strings.Contains(text, remedy) {
				t.Errorf("%s() error = %q, want it to mention %s", name, text, remedy)
			}
		}
	}
	if len(r.memory.writeSizes()) > 0 {
		t.Error("calls without a tenant wrote events, want no writes")
	}
	for name, call := range everyCall(r, defaultTenant, anna, "recommendations/web", nil) {
		if err := call(background(t)); err != nil {
			t.Errorf("%s(explicit tenant) = %v, want nil", name, err)
		}
	}
	_, err := r.cluster.GetClusterStatus(background(t), &consentv1.GetClusterStatusRequest{})
	if err != nil {
		t.Errorf("GetClusterStatus() without a tenant = %v, want nil", err)
	}
}

// TestRequireTenantOfOneQuestion checks that a request without a tenant fails without closing the
// stream.
func TestRequireTenantOfOneQuestion(t *testing.T) {
	r := newRig(t, requireTenant)
	stream, err := r.permissions.StreamCheck(background(t))
	if err != nil {
		t.Fatal(err)
	}
	question := &consentv1.CheckRequest{Subject: anna, Permissions: []string{"crm_storage"}}
	for id, tenant := range []string{"", defaultTenant} {
		question.Tenant = tenant
		if err := stream.Send(ask(uint64(id), question)); err != nil {
			t.Fatal(err)
		}
		answer, err := stream.Recv()
		switch {
		case err != nil:
			t.Fatal(err)
		case tenant == "":
			refused := status.FromProto(answer.GetStatus())
			wantStatus(t, refused, codes.InvalidArgument, "INVALID_ARGUMENT")
		case answer.GetCheck() == nil:
			t.Errorf("StreamCheck(explicit tenant) = %v, want a check result", answer)
		}
	}
}

// TestRequireTenantOfNearCaches checks that a near cache can still watch all tenants by sending an
// empty tenant list.
func TestRequireTenantOfNearCaches(t *testing.T) {
	r := newRig(t, requireTenant)
	ctx, cancel := context.WithCancel(background(t))
	defer cancel()
	stream, err := r.watch.Watch(ctx)
	if err != nil {
		t.Fatal(err)
	}
	start := &consentv1.WatchRequest_Start{Start: &consentv1.WatchStart{Rules: newestRules}}
	if err := stream.Send(&consentv1.WatchRequest{Message: start}); err != nil {
		t.Fatal(err)
	}
	if _, err := stream.Recv(); err != nil {
		t.Error(err)
	}
}

// TestInterceptorAllocations runs a check through all interceptor stages with a no-op handler.
func TestInterceptorAllocations(t *testing.T) {
	service, question := newCheck(t, 1)
	service.calls.Resolve(nil)
	intercept := newInterceptor(service.sharedState)

	info := &grpc.UnaryServerInfo{FullMethod: consentv1.PermissionService_Check_FullMethodName}
	response := newResponse(question)
	handler := func(context.Context, any) (any, error) { return response, nil }
	got := testing.AllocsPerRun(100, func() {
		if _, err := intercept.unary(t.Context(), question, info, handler); err != nil {
			t.Fatal(err)
		}
	})
	if got > 0 {
		t.Errorf("unary interceptor allocations = %v, want 0", got)
	}
}
