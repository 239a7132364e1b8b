package server

import (
	"fmt"
	"strings"
	"sync"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/answers"
	"github.com/consentd/consentd/internal/apierrors"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/limits"
	"github.com/consentd/consentd/server/internal/listlimit"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

// The lists of a large request are counted before the request is built. A list far above its limit
// fails the call then. A list slightly above it is left to the handler, which may refuse one
// question or row and still answer the others.

// maxUncountedBytes is the size up to which a request is built without counting. So no valid check
// in gRPC's encoding pays for it, and such a request takes no more memory than a valid batch.
const maxUncountedBytes = limits.MaxCheckBytes

// The slack of lists: see listlimit.Limit. Each is about a megabyte once it is built.
const (
	callSlack = 1000 // for a list whose handler refuses the whole call
	rowSlack  = 5000 // for the events in the rows of an import
	// itemSlack is for names, ids and vendors. No check within its size limit exceeds it.
	itemSlack = limits.MaxCheckBytes
)

// Limits that other packages enforce. A test compares them.
const (
	maxScopeNames = 64
	maxVendors    = 1000
)

// Limits that several lists have.
var (
	permissionsLimit = listlimit.Limit{
		Each: answers.MaxPermissions, Slack: itemSlack, Remedy: "send several questions",
	}
	furtherIDsLimit = listlimit.Limit{
		Each: answers.MaxFurtherIDs, Slack: itemSlack, Remedy: "send only ids of this person",
	}
	scopeLimit = listlimit.Limit{
		Each: maxScopeNames, Slack: itemSlack, Remedy: "write several events",
	}
	chunkLimit = listlimit.Limit{
		Each: limits.MaxChunkIDs, Slack: callSlack, Remedy: "split the ids into several messages",
	}
	// unusualLimit is for lists that no handler limits, and that have a few elements in practice.
	unusualLimit = listlimit.Limit{Each: 1000, Slack: itemSlack, Remedy: "send fewer"}
)

// listLimits has the limit of each list in a request of package consent.v1.
var listLimits = map[protoreflect.FullName]listlimit.Limit{
	"consent.v1.CheckRequest.permissions":   permissionsLimit,
	"consent.v1.CheckRequest.also_known_as": furtherIDsLimit,
	"consent.v1.Signals.gpp_sid":            unusualLimit,
	"consent.v1.Signals.vendors": {
		Each: maxVendors, Total: maxBatchVendors, Slack: itemSlack,
		Remedy: "send several questions",
	},

	"consent.v1.BatchCheckRequest.questions": {
		Each: answers.MaxQuestions, Slack: callSlack,
		Remedy: "send several batches, or check a segment",
	},
	"consent.v1.BatchCheckRequest.permissions": permissionsLimit,
	"consent.v1.CheckQuestion.permissions":     withTotal(permissionsLimit, maxBatchAnswers),
	"consent.v1.CheckQuestion.also_known_as":   furtherIDsLimit,

	"consent.v1.StreamCheckRequest.also": {
		Each: limits.MaxStreamQuestions - 1, Total: limits.MaxStreamQuestions - 1, Slack: callSlack,
		Remedy: "send several messages",
	},
	"consent.v1.SubjectList.ids":     chunkLimit,
	"consent.v1.SubjectList.lengths": chunkLimit,

	"consent.v1.ExplainRequest.permissions":   permissionsLimit,
	"consent.v1.ExplainRequest.also_known_as": furtherIDsLimit,
	"consent.v1.ExplainRequest.suppose": {
		Each: maxSupposed, Slack: callSlack, Remedy: "suppose fewer events",
	},
	"consent.v1.ExplainRequest.also": {
		Each: maxExplanations - 1, Total: maxExplanations - 1, Slack: callSlack,
		Remedy: "send several calls",
	},

	"consent.v1.CompareRequest.decisions": {
		Each: maxOwnDecisions, Slack: callSlack, Remedy: "send several calls",
	},
	"consent.v1.OwnDecision.also_known_as": furtherIDsLimit,

	"consent.v1.WriteEventsRequest.events": {
		Each: maxEvents, Slack: callSlack, Remedy: "send several calls, or import the events",
	},
	"consent.v1.WriteEventsRequest.compared": unusualLimit,
	"consent.v1.Event.linked":                furtherIDsLimit,
	"consent.v1.Event.dormant":               unusualLimit,
	"consent.v1.Scope.permissions":           scopeLimit,
	"consent.v1.Scope.purposes":              scopeLimit,
	"consent.v1.Scope.channels":              scopeLimit,

	"consent.v1.CountRecordsRequest.subjects": {
		Each: maxCountedIDs, Slack: callSlack, Remedy: "send a sample",
	},

	"consent.v1.ImportRows.rows": {
		Each: maxRows, Slack: callSlack, Remedy: "send several messages",
	},
	"consent.v1.ImportRow.events": {
		Each: consent.MaxRowEvents, Slack: rowSlack, Remedy: "send several rows",
	},

	"consent.v1.JoinClusterRequest.peers": {
		Each: maxPeers, Slack: callSlack, Remedy: "name fewer replicas",
	},
	"consent.v1.WatchStart.tenants": unusualLimit,
	"consent.v1.WatchFills.requests": {
		Each: limits.MaxFills, Slack: callSlack, Remedy: "send several messages",
	},
}

func withTotal(limit listlimit.Limit, total int) listlimit.Limit {
	limit.Total = total
	return limit
}

// listLimitOf returns the limit of a list in the requests of a method.
func listLimitOf(method string, list protoreflect.FieldDescriptor) listlimit.Limit {
	limit := listLimits[list.FullName()]

	// RecordUses has the same list of ids as a segment, but takes fewer ids.
	if method == consentv1.RecordService_RecordUses_FullMethodName {
		limit.Each = maxUses
	}
	return limit
}

// refusedRequestError is returned for a request that was refused before it was built.
type refusedRequestError struct{ error }

func (e *refusedRequestError) Unwrap() error { return e.error }

// requestLimits refuses requests by their encoding. The zero value is ready for use.
type requestLimits struct {
	schemas sync.Map // of *listlimit.Schema, by the full name of the method
}

// counting is the method of listlimit.Schema for an encoding.
type counting func(*listlimit.Schema, []byte) listlimit.Result

// check returns a *refusedRequestError for a request that is too large to be built.
func (l *requestLimits) check(method string, request []byte, count counting) error {
	if len(request) <= maxUncountedBytes {
		return nil
	}

	schema, err := l.schemaOf(method)
	if err != nil {
		return err
	}
	counted := count(schema, request)

	maxBytes, tooLarge := limits.MaxMessageBytes, rpcerror.Public(apierrors.ErrTooLarge)
	if method == consentv1.PermissionService_Check_FullMethodName {
		maxBytes, tooLarge = limits.MaxCheckBytes, rpcerror.ErrCheckTooLarge
	}

	// The size decides the reason, because clients split a request after MESSAGE_TOO_LARGE.
	longList := counted.Excess
	sizeFits := counted.MinSize <= maxBytes
	switch {
	case longList == nil && sizeFits:
		return nil
	case longList == nil:
		return &refusedRequestError{tooLarge}
	case sizeFits:
		return &refusedRequestError{rpcerror.Invalid(longList.Field, "%s", longList.Mistake)}
	default:
		text := longList.Field + ": " + longList.Mistake
		return &refusedRequestError{rpcerror.WithText(apierrors.ErrTooLarge, text)}
	}
}

// schemaOf returns the schema of a method's requests.
func (l *requestLimits) schemaOf(method string) (*listlimit.Schema, error) {
	if known, ok := l.schemas.Load(method); ok {
		return known.(*listlimit.Schema), nil //nolint:errcheck // the map has no others
	}

	name := strings.ReplaceAll(strings.TrimPrefix(method, "/"), "/", ".")
	found, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(name))
	if err != nil {
		return nil, fmt.Errorf("describing %s: %w", method, err)
	}
	request := found.(protoreflect.MethodDescriptor).Input() //nolint:errcheck // it is a method
	schema, err := listlimit.New(request, func(list protoreflect.FieldDescriptor) listlimit.Limit {
		return listLimitOf(method, list)
	})
	if err != nil {
		return nil, err
	}

	l.schemas.Store(method, schema)
	return schema, nil
}
