package auth

import (
	"fmt"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/consentd/consentd/server/callers"
	"google.golang.org/grpc"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	reflectionpb "google.golang.org/grpc/reflection/grpc_reflection_v1"
	reflectionalphapb "google.golang.org/grpc/reflection/grpc_reflection_v1alpha"
)

// access describes what an RPC requires of its caller, and what the RPC does.
type access struct {
	roles    callers.Roles // any of these roles suffices; 0 admits any authenticated caller
	open     bool          // the RPC needs no authentication
	replicas bool          // only replicas may call the RPC: see authenticateReplica

	anyLocalUser bool // without a callers file, the RPC is open even though its roles are reserved

	reads  bool // the RPC changes nothing, so it can be retried
	writes bool // the RPC changes records or policies; the caller's name is stored with them
	logged bool // each successful call is logged with the caller's name
	person bool // the RPC reads a person's record, and the reader is logged: see AuditLog
}

// anyCheck is the set of roles that allow checks.
const anyCheck = callers.Check | callers.CheckOnly

// importRoles is the set of roles that allow imports.
const importRoles = callers.Record | callers.Refuse | callers.Erase

// methodAccess lists every RPC. A test keeps it in sync with docs/security.md.
//
//   - For WriteEvents and ImportEvents, the required role depends on the event: see rolesToWrite.
//   - The read role allows PutPolicy only as a dry run: see checkMessage.
var methodAccess = map[string]access{
	consentv1.PermissionService_Check_FullMethodName:        {roles: anyCheck, reads: true},
	consentv1.PermissionService_BatchCheck_FullMethodName:   {roles: anyCheck, reads: true},
	consentv1.PermissionService_CheckSegment_FullMethodName: {roles: anyCheck, reads: true},
	consentv1.PermissionService_StreamCheck_FullMethodName:  {roles: anyCheck},
	consentv1.PermissionService_Compare_FullMethodName:      {roles: anyCheck},
	consentv1.PermissionService_Explain_FullMethodName: {
		roles:  callers.Read,
		reads:  true,
		person: true,
	},
	consentv1.PermissionService_CheckDeletion_FullMethodName: {roles: anyCheck, reads: true},

	consentv1.RecordService_RecordUses_FullMethodName: {roles: callers.Check, writes: true},
	consentv1.RecordService_WriteEvents_FullMethodName: {
		roles:  importRoles | callers.Forms | callers.ErasePerson,
		writes: true,
	},
	consentv1.RecordService_RecordForm_FullMethodName: { // a consent needs more: see checkMessage
		roles:  callers.Record | callers.Forms | callers.Refuse,
		writes: true,
	},
	consentv1.RecordService_RecordSignal_FullMethodName: {
		roles:  callers.Record | callers.Forms,
		writes: true,
	},
	consentv1.RecordService_ImportEvents_FullMethodName: {roles: importRoles, writes: true},
	consentv1.RecordService_BeginImport_FullMethodName:  {roles: importRoles, writes: true},
	consentv1.RecordService_UndoImport_FullMethodName:   {roles: callers.Record, writes: true},
	consentv1.RecordService_ListImports_FullMethodName: {
		roles: callers.Read | callers.Record,
		reads: true,
	},
	consentv1.RecordService_CountRecords_FullMethodName: {
		roles: anyCheck | callers.Read | callers.Record,
		reads: true,
	},
	consentv1.RecordService_GetRecord_FullMethodName: {
		roles:  callers.Read,
		reads:  true,
		person: true,
	},
	consentv1.RecordService_ListEvents_FullMethodName: {
		roles:  callers.Read,
		reads:  true,
		person: true,
	},

	consentv1.PolicyService_PutPolicy_FullMethodName: {
		roles:  callers.Policy | callers.Read,
		logged: true,
		writes: true,
	},
	consentv1.PolicyService_GetPolicy_FullMethodName:    policyRead,
	consentv1.PolicyService_ListPolicies_FullMethodName: policyRead,

	consentv1.CallerService_GetCaller_FullMethodName: {reads: true},

	consentv1.ClusterService_GetClusterStatus_FullMethodName: {
		roles: callers.Operate | callers.Observe,
		reads: true,
	},
	consentv1.ClusterService_JoinCluster_FullMethodName:        operation,
	consentv1.ClusterService_RemoveMember_FullMethodName:       operation,
	consentv1.ClusterService_PromoteMember_FullMethodName:      operation,
	consentv1.ClusterService_DemoteMember_FullMethodName:       operation,
	consentv1.ClusterService_TransferLeadership_FullMethodName: operation,
	consentv1.ClusterService_FinalizeUpgrade_FullMethodName:    operation,
	consentv1.ClusterService_SetMaxStaleness_FullMethodName:    operation,
	consentv1.ClusterService_TakeSnapshot_FullMethodName:       operation,
	consentv1.ClusterService_BackUp_FullMethodName: {
		roles:  callers.Operate | callers.BackUp,
		logged: true,
		reads:  true,
	},
	consentv1.ClusterService_Restore_FullMethodName:      operation,
	consentv1.ClusterService_Merge_FullMethodName:        operation,
	consentv1.ClusterService_RemoveTenant_FullMethodName: {roles: callers.Erase, logged: true},
	consentv1.ClusterService_PurgeTenant_FullMethodName:  operation,
	consentv1.ClusterService_ListTenants_FullMethodName:  {roles: callers.Operate, reads: true},

	consentv1.WatchService_Watch_FullMethodName: {roles: callers.Follow, reads: true},
	consentv1.WatchService_Fill_FullMethodName:  {roles: callers.Follow, reads: true},

	peerv1.DiscoveryService_Introduce_FullMethodName: {replicas: true},
	peerv1.DiscoveryService_Promise_FullMethodName:   {replicas: true},
	peerv1.DiscoveryService_Enrol_FullMethodName:     {replicas: true},

	healthpb.Health_Check_FullMethodName: {open: true},
	healthpb.Health_Watch_FullMethodName: {open: true},
	healthpb.Health_List_FullMethodName:  {open: true},

	reflectionpb.ServerReflection_ServerReflectionInfo_FullMethodName:      {},
	reflectionalphapb.ServerReflection_ServerReflectionInfo_FullMethodName: {},
}

// policyRead is the access rule for RPCs that return policies, which contain no personal data.
var policyRead = access{
	roles:        callers.Read | callers.Policy | callers.Operate,
	anyLocalUser: true,
	reads:        true,
}

// operation is the access rule for RPCs that change the cluster.
var operation = access{roles: callers.Operate, logged: true}

// CheckMethods returns an error if a registered method isn't in methodAccess. Such a method would
// require no role, so the server must not start.
func CheckMethods(services map[string]grpc.ServiceInfo) error {
	for service, info := range services {
		for _, method := range info.Methods {
			name := "/" + service + "/" + method.Name
			if _, found := methodAccess[name]; !found {
				return fmt.Errorf("server: no role is set for %s: add it to methodAccess", name)
			}
		}
	}
	return nil
}

// IsReadOnly reports whether a method changes nothing, so that its calls can be retried.
func IsReadOnly(method string) bool { return methodAccess[method].reads }

// IsWrite reports whether a method changes records or policies.
func IsWrite(method string) bool { return methodAccess[method].writes }

// IsUpload reports whether a method receives a backup.
func IsUpload(method string) bool {
	return method == consentv1.ClusterService_Restore_FullMethodName ||
		method == consentv1.ClusterService_Merge_FullMethodName
}
