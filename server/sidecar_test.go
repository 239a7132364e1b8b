package server

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
)

// sidecarTest is the name of the test whose subtests run through a sidecar.
const sidecarTest = "TestThroughASidecar"

// usesSidecar reports whether newRig has to put a sidecar in front of the server.
func usesSidecar(tb testing.TB) bool {
	tb.Helper()
	return strings.HasPrefix(tb.Name(), sidecarTest+"/")
}

// memoryCache is a CacheState that caches only some subjects.
type memoryCache struct {
	State
	mu          sync.Mutex
	isCached    func(subject string) bool // if nil, subjects are cached on first lookup
	seen        map[string]bool
	beforeFetch func() // called before a missing record is fetched
}

func (n *memoryCache) Lookup(
	ctx context.Context, t *policy.Tenant, subject string,
) (backend.View, rules.Record, error) {
	if n.beforeFetch != nil && !n.isCached(subject) {
		n.beforeFetch()
	}
	record, err := n.Record(ctx, t, subject, nil)
	if err != nil {
		return backend.View{}, nil, err
	}
	view, err := n.View(ctx, consent.Consistency{})
	return view, record, err
}

func (n *memoryCache) Prefetch(*policy.Tenant, []string) {}

// EverywhereWithin is unknown, so the sidecar leaves the wait for a write to the replica.
func (n *memoryCache) EverywhereWithin() time.Duration { return 0 }

func (n *memoryCache) Cached(t *policy.Tenant, subject string) (backend.View, rules.Record, bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	held := n.seen[subject]
	if n.isCached != nil {
		held = n.isCached(subject)
	}
	if n.seen == nil {
		n.seen = map[string]bool{}
	}
	n.seen[subject] = true
	if !held {
		return backend.View{}, nil, false
	}
	record, err := n.Record(context.Background(), t, subject, nil)
	if err != nil {
		return backend.View{}, nil, false
	}
	view, err := n.View(context.Background(), consent.Consistency{})
	return view, record, err == nil
}

// TestThroughASidecar reruns server tests through a sidecar, which must behave like a replica.
func TestThroughASidecar(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]func(*testing.T){
		"Check":                              TestCheck,
		"FailedBlockingEvents":               TestFailedBlockingEvents,
		"FailedOptOuts":                      TestFailedOptOuts,
		"FailedOptOutsOverGRPC":              TestFailedOptOutsOverGRPC,
		"AnswersSayAllowed":                  TestAnswersSayAllowed,
		"PlaceholdersAreRefused":             TestPlaceholdersAreRefused,
		"CacheForEndsWithExpiry":             TestCacheForEndsWithExpiry,
		"BackendErrors":                      TestBackendErrors,
		"ListOnCheckStream":                  TestListOnCheckStream,
		"ListIsAuthorizedForItsTenant":       TestListIsAuthorizedForItsTenant,
		"BatchCheck":                         TestBatchCheck,
		"Compare":                            TestCompare,
		"CheckDeletion":                      TestCheckDeletion,
		"CheckWithAliases":                   TestCheckWithAliases,
		"CheckSignals":                       TestCheckSignals,
		"HiddenDeviceIsSkipped":              TestHiddenDeviceIsSkipped,
		"ResponsesIncludeStalenessBound":     TestResponsesIncludeStalenessBound,
		"RecordSignal":                       TestRecordSignal,
		"FormWithARetiredPermission":         TestFormWithARetiredPermission,
		"RecordSignalWaits":                  TestRecordSignalWaits,
		"DeniedBy":                           TestDeniedBy,
		"BatchSimilarGoods":                  TestBatchSimilarGoods,
		"BatchLimits":                        TestBatchLimits,
		"Explain":                            TestExplain,
		"EveryCallWithEveryRole":             TestEveryCallWithEveryRole,
		"CallersAreRestrictedToTheirTenants": TestCallersAreRestrictedToTheirTenants,
		"ExplainWithoutPolicy":               TestExplainWithoutPolicy,
		"SupposedEventsFoldLikeWrittenOnes":  TestSupposedEventsFoldLikeWrittenOnes,
		"DrainEndsStreamsAndFinishesCalls":   TestDrainEndsStreamsAndFinishesCalls,
		"DrainIsBounded":                     TestDrainIsBounded,
		"HealthFollowsReady":                 TestHealthFollowsReady,
		"Reflection":                         TestReflection,
		"Limits":                             TestLimits,
		"StreamsOfAConnectionAreBounded":     TestStreamsOfAConnectionAreBounded,
		"Shedding":                           TestShedding,
		"UnknownMethod":                      TestUnknownMethod,
		"CheckSegment":                       TestCheckSegment,
		"PackedIDsNeedNotBeText":             TestPackedIDsNeedNotBeText,
		"OptOutTimes":                        TestOptOutTimes,
		"OptOutTimesFailClosed":              TestOptOutTimesFailClosed,
		"OptOutTimesOverHTTP":                TestOptOutTimesOverHTTP,
		"CheckSegmentRefuses":                TestCheckSegmentRefuses,
		"StreamCheck":                        TestStreamCheck,
		"ChecksAreCounted":                   TestChecksAreCounted,
		"HTTPChecksAreCounted":               TestHTTPChecksAreCounted,
		"RefusedChecksAreCounted":            TestRefusedChecksAreCounted,
		"AbandonedChecksAreCounted":          TestAbandonedChecksAreCounted,
		"ChecksAreTimed":                     TestChecksAreTimed,
		"AnswersOutOfOrder":                  TestAnswersOutOfOrder,
		"BlockedQuestionsAreBounded":         TestBlockedQuestionsAreBounded,
		"PanicFailsOneCall":                  TestPanicFailsOneCall,
		"UndecodableMessage":                 TestUndecodableMessage,
		"WriteEvents":                        TestWriteEvents,
		"ValidateOnlyWritesNothing":          TestValidateOnlyWritesNothing,
		"WriteEventsRefuses":                 TestWriteEventsRefuses,
		"GrantNeedsDeclaredPermission":       TestGrantNeedsDeclaredPermission,
		"DenialIsNeverRefused":               TestDenialIsNeverRefused,
		"WriteErrors":                        TestWriteErrors,
		"RecordFormOutcomes":                 TestRecordFormOutcomes,
		"RejectedWriteKeepsItsOptOuts":       TestRejectedWriteKeepsItsOptOuts,
		"SwappedArguments":                   TestSwappedArguments,
		"FailedStreamCheckHasResults":        TestFailedStreamCheckHasResults,
		"RecordUses":                         TestRecordUses,
		"GetRecord":                          TestGetRecord,
		"ListEvents":                         TestListEvents,
		"ImportEvents":                       TestImportEvents,
		"ImportBatchesRows":                  TestImportBatchesRows,
		"ImportRejectsRows":                  TestImportRejectsRows,
		"ImportFutureEvents":                 TestImportFutureEvents,
		"ImportValidateOnly":                 TestImportValidateOnly,
		"ImportRefuses":                      TestImportRefuses,
		"ImportEndsOnWriteError":             TestImportEndsOnWriteError,
		"ImportRetriesUnknownOutcome":        TestImportRetriesUnknownOutcome,
		"ImportRetriesRowsOneByOne":          TestImportRetriesRowsOneByOne,
		"PutPolicy":                          TestPutPolicy,
		"Flips":                              TestFlips,
		"GetAndListPolicies":                 TestGetAndListPolicies,
		"EveryErrorHasOneInfo":               TestEveryErrorHasOneInfo,
		"EveryCallNormalizesSubjects":        TestEveryCallNormalizesSubjects,
		"ClusterCallsReachTheBackend":        TestClusterCallsReachTheBackend,
		"ClusterCallsRefuse":                 TestClusterCallsRefuse,
		"ClusterErrorMessages":               TestClusterErrorMessages,
		"WatchingIsNoLoad":                   TestWatchingIsNoLoad,
		"StaleReportsReachedRevision":        TestStaleReportsReachedRevision,
		"StatusWhenOverloaded":               TestStatusWhenOverloaded,
		"BackupRoundTrip":                    TestBackupRoundTrip,
		"InterruptedBackup":                  TestInterruptedBackup,
		"DrainEndsIncompleteRestore":         TestDrainEndsIncompleteRestore,
		"DrainFinishesUpload":                TestDrainFinishesUpload,
		"RestoreCancelled":                   TestRestoreCancelled,
		"RequireTenant":                      TestRequireTenant,
		"RequireTenantOfOneQuestion":         TestRequireTenantOfOneQuestion,
		"BatchNeedsPermissions":              TestBatchNeedsPermissions,
		"RequireTenantOfNearCaches":          TestRequireTenantOfNearCaches,
		"UncoveredNames":                     TestUncoveredNames,
		"ImportListsUncoveredNames":          TestImportListsUncoveredNames,
		"WriteReloadsTenant":                 TestWriteReloadsTenant,
		"NewestPolicyNormalizes":             TestNewestPolicyNormalizes,
	} {
		t.Run(name, test)
	}
}
