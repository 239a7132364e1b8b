package server

import (
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/api/checkcore"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/changefeed"
	"github.com/consentd/consentd/server/internal/convert"
	"github.com/consentd/consentd/server/internal/listlimit"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// Package decoding checks the list lengths of large requests against these limits before decoding
// them. The handlers enforce the exact limits.

// A slack is the number of elements beyond a list's limit that are still decoded, and left for the
// handler to reject (see listlimit.Limit). Each amounts to about a megabyte once decoded.
const (
	callSlack = 1000 // for lists where exceeding the limit fails the whole call
	rowSlack  = 5000 // for events in import rows
	// itemSlack applies to lists of names, ids and vendors. A check that fits in MaxCheckBytes
	// can't exceed it.
	itemSlack = convert.MaxCheckBytes
)

// Copies of limits enforced by other packages. A test keeps them in sync.
const (
	maxScopeNames = 64
	maxVendors    = 1000
)

// Limits shared by several lists.
var (
	permissionsLimit = listlimit.Limit{
		Each:   checkcore.MaxPermissions,
		Slack:  itemSlack,
		Remedy: "send several checks",
	}
	aliasesLimit = listlimit.Limit{
		Each:   checkcore.MaxAliases,
		Slack:  itemSlack,
		Remedy: "send only ids of this person",
	}
	scopeLimit = listlimit.Limit{
		Each:   maxScopeNames,
		Slack:  itemSlack,
		Remedy: "write several events",
	}
	chunkLimit = listlimit.Limit{
		Each:   convert.MaxChunkIDs,
		Slack:  callSlack,
		Remedy: "split the ids into several messages",
	}
	deletionLimit = listlimit.Limit{
		Each:   checkcore.MaxDeletionIDs,
		Total:  checkcore.MaxDeletionIDs,
		Slack:  callSlack,
		Remedy: "send several calls",
	}
	// sanityLimit applies to lists that are short in practice and have no limit in their handler.
	sanityLimit = listlimit.Limit{Each: 1000, Slack: itemSlack, Remedy: "send fewer"}
)

// listLimits holds the length limit for each repeated field in consent.v1 requests.
var listLimits = map[protoreflect.FullName]listlimit.Limit{
	"consent.v1.CheckRequest.permissions":   permissionsLimit,
	"consent.v1.CheckRequest.also_known_as": aliasesLimit,
	"consent.v1.Signals.gpp_sid":            sanityLimit,
	"consent.v1.Signals.vendors": {
		Each:   maxVendors,
		Total:  maxBatchVendors,
		Slack:  itemSlack,
		Remedy: "send several checks",
	},

	"consent.v1.BatchCheckRequest.questions": {
		Each:   checkcore.MaxQuestions,
		Slack:  callSlack,
		Remedy: "send several batches, or check a segment",
	},
	"consent.v1.BatchCheckRequest.permissions": permissionsLimit,
	"consent.v1.CheckQuestion.permissions":     withTotal(permissionsLimit, maxBatchAnswers),
	"consent.v1.CheckQuestion.also_known_as":   aliasesLimit,

	"consent.v1.StreamCheckRequest.also": {
		Each:   convert.MaxStreamQuestions - 1,
		Total:  convert.MaxStreamQuestions - 1,
		Slack:  callSlack,
		Remedy: "send several messages",
	},
	"consent.v1.SubjectList.ids":     chunkLimit,
	"consent.v1.SubjectList.lengths": chunkLimit,

	"consent.v1.ExplainRequest.permissions":   permissionsLimit,
	"consent.v1.ExplainRequest.also_known_as": aliasesLimit,
	"consent.v1.ExplainRequest.suppose": {
		Each:   maxSupposed,
		Slack:  callSlack,
		Remedy: "send fewer events",
	},
	"consent.v1.ExplainRequest.also": {
		Each:   maxExplanations - 1,
		Total:  maxExplanations - 1,
		Slack:  callSlack,
		Remedy: "send several calls",
	},

	"consent.v1.CompareRequest.decisions": {
		Each:   maxOwnDecisions,
		Slack:  callSlack,
		Remedy: "send several calls",
	},
	"consent.v1.OwnDecision.also_known_as": aliasesLimit,

	"consent.v1.CheckDeletionRequest.owners":       deletionLimit,
	"consent.v1.CheckDeletionRequest.ids_to_match": deletionLimit,
	"consent.v1.DataOwner.also_known_as":           deletionLimit,

	"consent.v1.WriteEventsRequest.events": {
		Each:   maxEvents,
		Slack:  callSlack,
		Remedy: "send several calls, or import the events",
	},
	"consent.v1.WriteEventsRequest.compared": sanityLimit,
	"consent.v1.Event.linked":                aliasesLimit,
	"consent.v1.Event.dormant":               sanityLimit,
	"consent.v1.Scope.permissions":           scopeLimit,
	"consent.v1.Scope.purposes":              scopeLimit,
	"consent.v1.Scope.channels":              scopeLimit,

	"consent.v1.RecordFormRequest.granted": sanityLimit,
	"consent.v1.RecordFormRequest.refused": sanityLimit,

	"consent.v1.CountRecordsRequest.subjects": {
		Each:   maxCountedIDs,
		Slack:  callSlack,
		Remedy: "send a sample",
	},

	"consent.v1.ImportRows.rows": {
		Each:   maxRows,
		Slack:  callSlack,
		Remedy: "send several messages",
	},
	"consent.v1.ImportRow.events": {
		Each:   backend.MaxRowEvents,
		Slack:  rowSlack,
		Remedy: "send several rows",
	},

	"consent.v1.JoinClusterRequest.peers": {
		Each:   maxPeers,
		Slack:  callSlack,
		Remedy: "list fewer replicas",
	},
	"consent.v1.WatchStart.tenants": sanityLimit,
	"consent.v1.WatchFills.requests": {
		Each:   changefeed.MaxFills,
		Slack:  callSlack,
		Remedy: "send several messages",
	},
}

func withTotal(limit listlimit.Limit, total int) listlimit.Limit {
	limit.Total = total
	return limit
}

// listLimitOf returns the length limit for a repeated field in a method's requests.
func listLimitOf(method string, list protoreflect.FieldDescriptor) listlimit.Limit {
	limit := listLimits[list.FullName()]

	// RecordUses shares its id list type with segments, but has a lower limit.
	if method == consentv1.RecordService_RecordUses_FullMethodName {
		limit.Each = maxUses
	}
	return limit
}
