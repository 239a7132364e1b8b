package client

import (
	"fmt"
	"unicode/utf8"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/api/checkcore"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/privacysignal"
	"github.com/consentd/consentd/proto/wire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
)

// Question is a request to check one permission for one subject.
type Question struct {
	Subject     string              // your id for the person, 1 to 256 bytes
	Permission  string              // for example "newsletter/email" or "crm_storage"
	SubjectType consent.SubjectType // defaults to consumer, the more protected type
	// SimilarGoods says that the advertised goods are similar to earlier purchases of the existing
	// customer: Sec. 7(3) no. 2 UWG.
	SimilarGoods bool
	// Consistency is the required freshness of the data. The zero value means bounded staleness,
	// plus read-your-writes for this client.
	Consistency consent.Consistency
	// AlsoKnownAs optionally lists up to 7 aliases: other ids of the same person, such as a cookie
	// or a customer number. Their opt-outs apply as if they were recorded for Subject, but their
	// consents are ignored. An all-zero advertising id is skipped.
	AlsoKnownAs *IDs
	// Signals are the consent strings and objections that came with the person's request, or nil.
	// They apply only to this check, and aren't recorded.
	Signals *Signals
}

// IDs is a list of subject ids.
type IDs []string

// NewIDs returns a list of subject ids, for Question.AlsoKnownAs.
func NewIDs(ids ...string) *IDs { return (*IDs)(&ids) }

// Signals are a person's choices as carried by a web or ad request: TCString, GPP with GPPSID, GPC,
// and the Vendors to check. [wire.Signals] describes these fields, which are part of the SDK.
// Answer.AllowsVendor returns the result for each vendor.
type Signals = wire.Signals

// SignalSet is a set of signal kinds, as used in Answer.IgnoredSignals. [wire.SignalSet.Has] tests
// for one kind.
type SignalSet = wire.SignalSet

// The kinds of signals.
const (
	SignalTCString = wire.SignalTCString
	SignalGPP      = wire.SignalGPP
	SignalGPC      = wire.SignalGPC
)

// ruleOptions converts q to the options that package rules needs for a decision.
func (q *Question) ruleOptions() rules.Question {
	return rules.Question{SubjectType: q.SubjectType, SimilarGoods: q.SimilarGoods}
}

const noSuchType = "is invalid: use consent.Consumer or consent.Business"

var errSubjectType = invalid("subject_type", noSuchType)

// check validates the question.
func (q *Question) check() error {
	_, err := q.checkedIDs(new(checkcore.IDSpace))
	return err
}

// checkedIDs validates q, and returns the ids to look up. They aren't validated again later.
// Normalization is deferred, because it depends on the tenant's policy.
func (q *Question) checkedIDs(space *checkcore.IDSpace) ([]string, error) {
	switch {
	case q.Subject == "":
		return nil, errNoSubject
	case q.SubjectType > consent.Business:
		return nil, errSubjectType
	}

	ids, field, fault := checkcore.CheckIDs(space, true, q.Subject, q.alsoKnownAs())
	switch {
	case fault != "" && !utf8.ValidString(q.Subject):
		return nil, invalidUTF8("subject")
	case fault != "":
		return nil, invalid(field, fault)
	case q.Signals == nil:
		return ids, nil
	}
	return ids, checkSignals(q.Signals)
}

func checkSignals(s *Signals) error {
	switch {
	case !utf8.ValidString(s.TCString):
		return invalidUTF8("signals.tc_string")
	case !utf8.ValidString(s.GPP):
		return invalidUTF8("signals.gpp")
	}
	if field, fault := privacysignal.CheckVendors(s.Vendors); fault != "" {
		return invalid(field, fault)
	}
	return nil
}

func (q *Question) alsoKnownAs() []string {
	if q.AlsoKnownAs == nil {
		return nil
	}
	return *q.AlsoKnownAs
}

// invalidUTF8 returns the error for a field that isn't UTF-8. It omits the value, which may be
// personal data.
func invalidUTF8(field string) error {
	return invalid(field, "isn't valid UTF-8: convert the string first")
}

// checkText returns an error if the tenant or a permission isn't valid UTF-8. Sending such a
// request would also fail other calls on the shared stream.
func (q *Question) checkText(tenant string, permissions []string) error {
	switch {
	case !utf8.ValidString(tenant):
		return invalidUTF8("tenant")
	case permissions == nil && !utf8.ValidString(q.Permission):
		return invalidUTF8("permission")
	}

	for i, p := range permissions {
		if !utf8.ValidString(p) {
			return invalidUTF8(fmt.Sprintf("permissions[%d]", i))
		}
	}
	return nil
}

// checkMessage returns an error if m can't be marshaled. The error names the first field with
// invalid UTF-8.
func checkMessage(m proto.Message) error {
	_, err := proto.Marshal(m)
	if err == nil {
		return nil
	}

	err = newError(ErrInvalid,
		apierrors.WithText(ErrInvalid, "failed to encode the request: "+err.Error()))

	// The encoder's error doesn't name the invalid field, so walk the message to find it.
	_ = protorange.Range(m.ProtoReflect(), func(v protopath.Values) error {
		text, ok := v.Index(-1).Value.Interface().(string)
		if !ok || utf8.ValidString(text) {
			return nil
		}
		err = invalidUTF8(v.Path[1:].String()[1:]) // strip the message name and the leading dot
		return protorange.Terminate
	})
	return err
}
