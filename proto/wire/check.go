package wire

import (
	"math"
	"slices"
	"strings"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	statuspb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// Question is a CheckRequest.
type Question struct {
	Tenant       string
	Subject      string
	Permissions  []string
	SubjectType  consentv1.SubjectType
	SimilarGoods bool
	Consistency  *consentv1.Consistency
	AlsoKnownAs  []string
	Signals      *Signals // nil for none

	// Whole is the decoded message if it has fields that this version doesn't know, and nil
	// otherwise.
	Whole *consentv1.CheckRequest

	size int
}

// Size returns the encoded size of a decoded request.
func (q *Question) Size() int { return q.size }

// Detach copies the strings of a decoded request, which otherwise keep its whole message in memory.
func (q *Question) Detach() {
	q.Tenant, q.Subject = strings.Clone(q.Tenant), strings.Clone(q.Subject)
	q.Permissions = cloneStrings(q.Permissions)
	q.AlsoKnownAs = cloneStrings(q.AlsoKnownAs)

	if q.Signals != nil {
		signals := *q.Signals
		signals.TCString, signals.GPP = strings.Clone(signals.TCString), strings.Clone(signals.GPP)
		q.Signals = &signals
	}
}

func cloneStrings(texts []string) []string {
	clones := slices.Clone(texts)
	for i, text := range clones {
		clones[i] = strings.Clone(text)
	}
	return clones
}

// MaxSize returns an upper bound on the request's encoded size when it is nested in a
// StreamCheckRequest.
func (q *Question) MaxSize() int {
	const framing = 11 + 2*6 // correlation id, plus two tag/length prefixes
	const numbers = 2 + 11   // maximum encoded sizes of SimilarGoods and SubjectType
	most := framing + numbers + fieldSize(len(q.Tenant)) + fieldSize(len(q.Subject))
	for _, texts := range [][]string{q.Permissions, q.AlsoKnownAs} {
		for _, text := range texts {
			most += fieldSize(len(text))
		}
	}
	if q.Consistency != nil {
		most += fieldSize(proto.Size(q.Consistency))
	}
	if s := q.Signals; s != nil {
		const rest = 2 + 3*6 // GPC, plus three tag/length prefixes
		most += rest + fieldSize(len(s.TCString)) + fieldSize(len(s.GPP)) + 10*len(s.GPPSID) +
			5*len(s.Vendors)
	}
	return most
}

// Message returns the equivalent generated message.
func (q *Question) Message() *consentv1.CheckRequest {
	if q.Whole != nil {
		return q.Whole
	}
	return &consentv1.CheckRequest{
		Tenant:       q.Tenant,
		Subject:      q.Subject,
		Permissions:  q.Permissions,
		SubjectType:  q.SubjectType,
		SimilarGoods: q.SimilarGoods,
		Consistency:  q.Consistency,
		AlsoKnownAs:  q.AlsoKnownAs,
		Signals:      q.Signals.Message(),
	}
}

func (q *Question) append(b []byte) ([]byte, error) {
	b = appendString(b, 1, q.Tenant)
	b = appendString(b, 2, q.Subject)
	for _, p := range q.Permissions {
		b = appendRepeatedString(b, 3, p)
	}
	b = appendVarint(b, 4, uint64(q.SubjectType))
	b = appendVarint(b, 5, protowire.EncodeBool(q.SimilarGoods))
	var err error
	if q.Consistency != nil {
		b, err = appendMessage(b, 6, q.Consistency)
	}
	for _, id := range q.AlsoKnownAs {
		b = appendRepeatedString(b, 7, id)
	}
	if s := q.Signals; s != nil {
		var at int
		b, at = beginMessage(b, 8)
		b = appendString(b, 1, s.TCString)
		b = appendString(b, 2, s.GPP)
		b = appendPacked(b, 3, s.GPPSID)
		b = appendVarint(b, 4, protowire.EncodeBool(s.GPC))
		b = endMessage(appendPacked(b, 5, s.Vendors), at)
	}
	return b, err
}

func (q *Question) read(text string) error {
	whole, err := read[consentv1.CheckRequest](text, func(text string) bool {
		*q = Question{}
		return q.readFast(text, &q.Permissions)
	})
	if whole != nil {
		q.setWhole(whole, len(text))
	}
	return err
}

// setWhole records the request's encoded size, and keeps m if it has unknown fields.
func (q *Question) setWhole(m *consentv1.CheckRequest, size int) {
	q.size = size
	if HasUnknown(m) {
		q.Whole = m
	}
}

// readFast tries to decode the request on the fast path. It appends the permissions to names.
func (q *Question) readFast(text string, names *[]string) bool {
	r := fieldReader{left: text}
	first := len(*names)
	q.size = len(text)

	for r.more() {
		switch r.tag() {
		case 1<<3 | bytesType:
			q.Tenant = r.utf8()
		case 2<<3 | bytesType:
			q.Subject = r.utf8()
		case 3<<3 | bytesType:
			*names = append(*names, r.utf8())
		case 4<<3 | varintType:
			q.SubjectType = consentv1.SubjectType(r.varint())
		case 5<<3 | varintType:
			q.SimilarGoods = r.varint() != 0
		case 6<<3 | bytesType:
			q.Consistency = nested[consentv1.Consistency](&r)
		case 7<<3 | bytesType:
			q.AlsoKnownAs = append(q.AlsoKnownAs, r.utf8())
		case 8<<3 | bytesType:
			q.Signals = r.signals()
		default:
			r.slow = true
		}
	}

	// Limit the capacity, so that an append can't overwrite the next request's permissions.
	q.Permissions = (*names)[first:len(*names):len(*names)]
	return !r.slow
}

// Reply is a CheckResponse.
type Reply struct {
	Results       []Result
	Revision      string
	PolicyVersion int64
	Age           time.Duration
	Considered    Considered

	StalenessBound time.Duration // 0 if the response has none
}

// Result is a CheckResult: an answer or an error status.
type Result struct {
	Permission string
	Status     *statuspb.Status
	Answered   bool

	IgnoredSignals SignalSet // placed here to fill struct padding

	Decision    consentv1.Decision
	Reason      consentv1.Reason
	Basis       consentv1.Basis
	Obligations Obligations
	NextChange  time.Time // zero for none
	CacheFor    time.Duration
	Rare        *Rare // nil if none of its fields is set
}

// Rare holds the rarely set fields of an answer, to keep Result small.
type Rare struct {
	AllowedVendors []uint32  // the allowed subset of the requested vendors
	MayAskFrom     time.Time // when the person may be asked for consent; zero for never
}

// SetRare returns r.Rare, and allocates it if necessary.
func (r *Result) SetRare() *Rare {
	if r.Rare == nil {
		r.Rare = new(Rare)
	}
	return r.Rare
}

// Obligations is a bitset, indexed by the obligations' enum values.
type Obligations uint64

// UnknownObligation represents all obligations that have no dedicated bit.
const UnknownObligation Obligations = 1

func (o Obligations) with(n consentv1.Obligation) Obligations {
	if n <= 0 || n > 63 {
		return o | UnknownObligation
	}
	return o | 1<<n
}

func (r *Reply) append(b []byte) ([]byte, error) {
	b, err := appendList(b, 1, r.Results)
	b = appendReplyMeta(b, r.Revision, r.PolicyVersion, r.Age)
	b = appendConsidered(b, 5, r.Considered)
	return appendStalenessBound(b, r.StalenessBound), err
}

// appendReplyMeta appends the fields that all responses share.
func appendReplyMeta(b []byte, revision string, policyVersion int64, age time.Duration) []byte {
	b = appendString(b, 2, revision)
	b = appendVarint(b, 3, uint64(policyVersion))
	return appendDuration(b, 4, age)
}

// stalenessBoundField is the field number in both CheckResponse and BatchCheckResponse.
const stalenessBoundField = 6

func appendStalenessBound(b []byte, bound time.Duration) []byte {
	return appendVarint(b, stalenessBoundField, uint64(ToMillis(bound)))
}

func (r *fieldReader) stalenessBound() time.Duration {
	return FromMillis(uint32(r.varint()))
}

// ToMillis converts a staleness bound to milliseconds for a response, rounding down.
func ToMillis(bound time.Duration) uint32 {
	return uint32(min(max(bound.Milliseconds(), 0), math.MaxUint32))
}

// FromMillis converts a response's staleness bound to a duration.
func FromMillis(bound uint32) time.Duration { return time.Duration(bound) * time.Millisecond }

// append encodes the result: its permission, and either a status or the answer.
func (r *Result) append(b []byte) ([]byte, error) {
	b = appendString(b, 1, r.Permission)
	switch {
	case r.Status != nil:
		return appendMessage(b, 3, r.Status)
	case !r.Answered:
		return b, nil
	}

	b, at := beginMessage(b, 2)
	b = appendVarint(b, 1, uint64(r.Decision))
	b = appendVarint(b, 2, uint64(r.Reason))
	b = appendVarint(b, 3, uint64(r.Basis))

	if r.Obligations != 0 {
		var list int
		b, list = beginMessage(b, 4)
		for n := byte(0); n < 64; n++ {
			if r.Obligations&(1<<n) != 0 {
				b = append(b, n)
			}
		}
		b = endMessage(b, list)
	}

	if !r.NextChange.IsZero() {
		b = appendTime(b, 5, r.NextChange)
	}
	if r.CacheFor != 0 {
		b = appendDuration(b, 6, r.CacheFor)
	}

	// Derive the "allowed" field from the decision.
	if r.Decision == consentv1.Decision_DECISION_ALLOW {
		b = append(b, 7<<3|varintType, 1)
	}

	if rare := r.Rare; rare != nil {
		b = appendPacked(b, 8, rare.AllowedVendors)
		if !rare.MayAskFrom.IsZero() {
			b = appendTime(b, 9, rare.MayAskFrom)
		}
	}
	for _, name := range r.IgnoredSignals.names() {
		b = appendRepeatedString(b, 10, name)
	}

	return endMessage(b, at), nil
}

func appendTime(b []byte, field byte, t time.Time) []byte {
	nanos := int32(t.Nanosecond())
	return appendTimestamp(b, field, t.Unix(), nanos)
}

func (r *Reply) read(text string) error {
	_, err := read[consentv1.CheckResponse](text, func(text string) bool {
		*r = Reply{Results: r.Results[:0]}
		return r.readFast(text, &r.Results)
	})
	return err
}

// readFast tries to decode the response on the fast path. It appends to results.
func (r *Reply) readFast(text string, results *[]Result) bool {
	p := fieldReader{left: text}
	first := len(*results)
	for p.more() {
		switch tag := p.tag(); tag {
		case 1<<3 | bytesType:
			p.result(results)
		case 5<<3 | bytesType:
			r.Considered = p.considered()
		case stalenessBoundField<<3 | varintType:
			r.StalenessBound = p.stalenessBound()
		default:
			p.meta(tag, &r.Revision, &r.PolicyVersion, &r.Age)
		}
	}
	r.Results = (*results)[first:len(*results):len(*results)]
	return !p.slow
}

// meta decodes one of the fields that all responses share.
func (r *fieldReader) meta(tag byte, revision *string, policyVersion *int64, age *time.Duration) {
	switch tag {
	case 2<<3 | bytesType:
		*revision = r.utf8()
	case 3<<3 | varintType:
		*policyVersion = int64(r.varint())
	case 4<<3 | bytesType:
		*age = r.duration()
	default:
		r.slow = true
	}
}

// result decodes a result, and appends it to a list.
func (r *fieldReader) result(results *[]Result) {
	*results = append(*results, Result{})
	result := &(*results)[len(*results)-1]

	// Answer and status are mutually exclusive. If both occur, fall back to the generated code.
	fields := fieldReader{left: r.lengthDelimited()}
	for fields.more() {
		switch fields.tag() {
		case 1<<3 | bytesType:
			result.Permission = fields.utf8()
		case 2<<3 | bytesType:
			fields.require(!result.Answered && result.Status == nil)
			result.Answered = true
			result.readAnswer(&fields)
		case 3<<3 | bytesType:
			fields.require(!result.Answered)
			result.Status = nested[statuspb.Status](&fields)
		default:
			fields.slow = true
		}
	}

	r.require(!fields.slow)
}

// readAnswer decodes the answer in the current field of a result.
func (r *Result) readAnswer(from *fieldReader) {
	fields := fieldReader{left: from.lengthDelimited()}
	for fields.more() {
		switch fields.tag() {
		case 1<<3 | varintType:
			r.Decision = consentv1.Decision(fields.varint())
		case 2<<3 | varintType:
			r.Reason = consentv1.Reason(fields.varint())
		case 3<<3 | varintType:
			r.Basis = consentv1.Basis(fields.varint())
		case 4<<3 | bytesType:
			list := fieldReader{left: fields.lengthDelimited()}
			for list.more() {
				o := consentv1.Obligation(list.varint())
				r.Obligations = r.Obligations.with(o)
			}
			fields.require(!list.slow)
		case 5<<3 | bytesType:
			r.NextChange = fields.time()
		case 6<<3 | bytesType:
			r.CacheFor = fields.duration()
		case 7<<3 | varintType:
			// The field "allowed" is skipped, because it repeats the decision.
			fields.varint()
		case 8<<3 | bytesType:
			fields.once()
			if vendors := packedVarints[uint32](&fields, nil); len(vendors) > 0 {
				r.SetRare().AllowedVendors = vendors
			}
		case 9<<3 | bytesType:
			r.SetRare().MayAskFrom = fields.time()
		case 10<<3 | bytesType:
			r.IgnoredSignals |= SignalSetOf(fields.utf8())
		default:
			fields.slow = true
		}
	}

	from.require(!fields.slow)
}

func (r *fieldReader) time() time.Time {
	seconds, nanos := r.secondsAndNanos()
	return (&timestamppb.Timestamp{Seconds: seconds, Nanos: nanos}).AsTime()
}
