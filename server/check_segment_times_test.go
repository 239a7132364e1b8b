package server

import (
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/version"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/convert"
	dto "github.com/prometheus/client_model/go"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// packedTimes returns the answers of the form OPT_OUT_TIMES.
func packedTimes(times ...consent.Time) (answers []byte) {
	for _, at := range times {
		answers = binary.BigEndian.AppendUint64(answers, uint64(at))
	}
	return answers
}

func optOutTimesOf(permission string) *consentv1.Segment {
	return &consentv1.Segment{
		Permission: permission, Form: consentv1.SegmentForm_SEGMENT_FORM_OPT_OUT_TIMES,
	}
}

// withdrawAnna records a withdrawal and a later consent, and returns the time of the withdrawal.
func withdrawAnna(t *testing.T, r *rig) consent.Time {
	t.Helper()
	withdrawal := eventOf(anna, consentv1.EventKind_EVENT_KIND_WITHDRAWN)
	withdrawal.OccurredAt = ago(48 * time.Hour)
	r.write(t, withdrawal, grant(anna, "recommendations/web"))
	return consent.TimeOf(withdrawal.GetOccurredAt().AsTime())
}

func TestOptOutTimes(t *testing.T) {
	r := newRig(t)
	at := withdrawAnna(t, r)
	segment := optOutTimesOf("recommendations/web")
	segment.Buckets = !usesSidecar(t) // buckets would force a sidecar to forward the chunk

	for _, size := range []int{4, 4, convert.MaxChunkIDs} {
		ids := slices.Repeat([]string{"bob", anna, "undefined", " ANNA@example.org "}, size/4)
		got := must[*consentv1.CheckSegmentResponse](t)(segmentOnce(t, r, segment, packed(ids...)))

		want := slices.Repeat(packedTimes(0, at, 0, at), size/4)
		if !slices.Equal(got.GetAnswers(), want) || len(got.GetUnusable()) != size/4 {
			t.Fatalf("CheckSegment() of %d ids = %.32x with %d unusable, want %.32x with %d",
				size, got.GetAnswers(), len(got.GetUnusable()), want, size/4)
		}
		if len(got.GetCounts())+len(got.GetObligations()) > 0 || got.GetNextChange() != nil {
			t.Errorf("counts, obligations, next_change = %v, %v, %v, want none",
				got.GetCounts(), got.GetObligations(), got.GetNextChange())
		}
		if segment.GetBuckets() && got.GetBuckets()[1] != bucketOf(memoryKey{defaultTenant, anna}) {
			t.Errorf("buckets[1] = %d, want the bucket of %s", got.GetBuckets()[1], anna)
		}
	}

	for _, family := range must[[]*dto.MetricFamily](t)(r.registry.Gather()) {
		for _, metric := range family.GetMetric() {
			isDecisions := family.GetName() == "consentd_decisions_total"
			if isDecisions && metric.GetCounter().GetValue() != 0 {
				t.Errorf("consentd_decisions_total has %v, want no decisions", metric)
			}
		}
	}
}

// TestSidecarForwardsOptOutTimes gives a sidecar records that lack an opt-out, as downgraded ones
// may.
func TestSidecarForwardsOptOutTimes(t *testing.T) {
	replica := newRig(t)
	at := withdrawAnna(t, replica)

	everything := func(string) bool { return true }
	_, conn := serve(t, Options{
		State:    &memoryCache{State: newMemoryAt(replica.memory), isCached: everything},
		Upstream: replica.conn,
	})
	sidecar := new(rig)
	sidecar.connect(conn)

	got, err := segmentOnce(t, sidecar, optOutTimesOf("recommendations/web"), packed(anna))
	if want := packedTimes(at); err != nil || !slices.Equal(got.GetAnswers(), want) {
		t.Errorf("CheckSegment() = %x, %v, want %x", got.GetAnswers(), err, want)
	}
}

// TestOptOutTimesOfWrongClocks checks that no timestamp turns into "no opt-out", or into a time
// that would cover the data of years to come.
func TestOptOutTimesOfWrongClocks(t *testing.T) {
	r := newRig(t)
	future := time.Now().AddDate(5, 0, 0)
	for _, sent := range []time.Time{time.Unix(0, 0), time.Unix(-1e8, 0), future} {
		id := fmt.Sprint("sent-", sent.Year())
		withdrawal := eventOf(id, consentv1.EventKind_EVENT_KIND_WITHDRAWN)
		withdrawal.OccurredAt = timestamppb.New(sent)
		arrival := consent.TimeOf(r.write(t, withdrawal).GetStamp().AsTime())

		got, err := segmentOnce(t, r, optOutTimesOf("recommendations/web"), packed(id))
		if want := packedTimes(arrival); err != nil || !slices.Equal(got.GetAnswers(), want) {
			t.Errorf("time of a withdrawal dated %v = %x, %v, want its arrival, %x",
				sent, got.GetAnswers(), err, want)
		}
	}
}

func TestOptOutTimesFailClosed(t *testing.T) {
	r := newRig(t)
	if got, err := segmentOnce(t, r, optOutTimesOf("no/such"), packed(anna)); err == nil {
		t.Errorf("CheckSegment() of an unknown permission = %v, want an error", got)
	}

	for _, fault := range []struct {
		call string
		err  error
	}{
		{"Record", version.ErrUnknownFormat},
		{"View", consent.ErrStale},
		{"View", consent.ErrLostWrites},
	} {
		r.memory.failWith(func(call string) error {
			if call == fault.call {
				return fault.err
			}
			return nil
		})
		got, err := segmentOnce(t, r, optOutTimesOf("recommendations/web"), packed(anna))
		if err == nil {
			t.Errorf("CheckSegment() = %v after %q, want an error", got, fault.err)
		}
	}
}

func TestOptOutTimesOverHTTP(t *testing.T) {
	r := newHTTPRig(t, withCallers(t))
	withdrawal := eventOf(anna, consentv1.EventKind_EVENT_KIND_WITHDRAWN)
	written := must[*consentv1.WriteEventsResponse](t)(r.records.WriteEvents(
		as(background(t), "record"),
		&consentv1.WriteEventsRequest{Events: []*consentv1.Event{withdrawal}}))

	request := r.request(t, "POST", "/v1/segments",
		`{"segment": {"permission": "recommendations/web", "form": "SEGMENT_FORM_OPT_OUT_TIMES"}}`+
			"\n"+`{"subjects": {"ids": ["bob", "`+anna+`"]}}`)
	request.Header.Set("Authorization", "Bearer check-only")
	_, got := r.do(t, request)

	times := packedTimes(0, consent.TimeOf(written.GetStamp().AsTime()))
	if want := base64.StdEncoding.EncodeToString(times); !strings.Contains(got, `"`+want+`"`) {
		t.Errorf("POST /v1/segments = %s, want the answers %s", got, want)
	}
}
