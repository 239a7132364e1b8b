package decoding

import (
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/consentd/consentd/internal/api/checkcore"
	"github.com/consentd/consentd/internal/lib/pacer"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"github.com/consentd/consentd/server/internal/checkcount"
	"github.com/consentd/consentd/server/internal/listlimit"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

const anna = "anna@example.org"

// newLimiter returns a Limiter that allows ten elements per list, with a slack of five.
func newLimiter() *Limiter {
	limitOf := func(string, protoreflect.FieldDescriptor) listlimit.Limit {
		return listlimit.Limit{Each: 10, Slack: 5, Remedy: "send fewer"}
	}
	return NewLimiter(Options{LimitOf: limitOf, Pacer: pacer.New(), Counter: checkcount.New()})
}

func TestOnlyLargeRequestsAreCounted(t *testing.T) {
	for name, tt := range map[string]struct {
		ids, idBytes int
		refused      bool
	}{
		"a long list in a small request": {100, 1, false},
		"a list within its slack":        {12, 10_000, false},
		"a list beyond its slack":        {100, 1000, true},
	} {
		ids := slices.Repeat([]string{strings.Repeat("a", tt.idBytes)}, tt.ids)
		request := []byte(`{"subjects": ["` + strings.Join(ids, `", "`) + `"]}`)

		err := newLimiter().CheckJSON(consentv1.RecordService_CountRecords_FullMethodName, request)
		if IsRefusal(err) != tt.refused || (err != nil) != tt.refused {
			t.Errorf("CheckJSON(%s) = %v (IsRefusal: %t), want error: %t",
				name, err, IsRefusal(err), tt.refused)
		}
	}
}

func takeAllSlots(t *testing.T, p *pacer.Pacer) (release func()) {
	t.Helper()
	jobs := make([]pacer.Loop, runtime.GOMAXPROCS(0))
	for i := range jobs {
		var err error
		if jobs[i], err = p.Begin(t.Context()); err != nil {
			t.Fatal(err)
		}
	}

	return func() {
		for i := range jobs {
			jobs[i].End()
		}
	}
}

// TestDecodingWaitsForASlot decodes requests while all pacer slots are in use.
func TestDecodingWaitsForASlot(t *testing.T) {
	const overload = 1000 // number of queued jobs
	batch := &consentv1.BatchCheckRequest{
		Questions: slices.Repeat([]*consentv1.CheckQuestion{{Subject: anna}},
			checkcore.MaxListIDs+1),
	}
	chunk := &consentv1.CheckSegmentRequest{Message: &consentv1.CheckSegmentRequest_Subjects{
		Subjects: &consentv1.SubjectList{
			Ids: slices.Repeat([]string{anna}, checkcore.MaxListIDs+1),
		},
	}}
	row := &consentv1.ImportRow{Row: 1, Events: []*consentv1.Event{{Subject: anna}}}
	rows := &consentv1.ImportEventsRequest{Message: &consentv1.ImportEventsRequest_Rows{
		Rows: &consentv1.ImportRows{Rows: slices.Repeat([]*consentv1.ImportRow{row}, 1000)},
	}}
	const (
		batchCheck   = consentv1.PermissionService_BatchCheck_FullMethodName
		checkSegment = consentv1.PermissionService_CheckSegment_FullMethodName
		importEvents = consentv1.RecordService_ImportEvents_FullMethodName
	)

	for _, test := range []struct {
		name, method string
		request      proto.Message
		into         any
		queue        int
		waits        bool
	}{
		{"a batch", batchCheck, batch, new(wire.BatchQuestions), 0, true},
		{"a chunk", checkSegment, chunk, new(wire.Chunk), 0, true},
		{"a batch in an overload", batchCheck, batch, new(wire.BatchQuestions), overload, false},
		{"a chunk in an overload", checkSegment, chunk, new(wire.Chunk), overload, false},
		{
			"an import", importEvents, rows,
			new(consentv1.ImportEventsRequest), 0, false,
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			codec := limitingCodec{wire.NewCodec(), pacer.New()}
			request, err := codec.Marshal(test.request)
			if err != nil {
				t.Fatal(err)
			}
			releaseSlots := takeAllSlots(t, codec.pacer)
			for range test.queue {
				go func() {
					job, _ := codec.pacer.Begin(t.Context())
					job.End()
				}()
			}
			synctest.Wait()

			decoded := make(chan error, 1)
			r := &receiver{
				limiter: newLimiter(), method: test.method, ctx: t.Context(), into: test.into,
			}
			go func() { decoded <- codec.Unmarshal(request, r) }()
			synctest.Wait()
			if waits := len(decoded) == 0; waits != test.waits {
				t.Errorf("Unmarshal(%s) blocked on a slot = %t, want %t",
					test.name, waits, test.waits)
			}

			releaseSlots()
			if err := <-decoded; err != nil || r.refusal != nil {
				t.Errorf("Unmarshal(%s) = %v with refusal %v, want both nil",
					test.name, err, r.refusal)
			}
			takeAllSlots(t, codec.pacer) // deadlocks if the decoder leaked its slot
		})
	}
}
