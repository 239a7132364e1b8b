package gateway

import (
	"encoding/json"
	"encoding/json/jsontext"
	"slices"
	"strings"

	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/api/checkcore"
	"github.com/consentd/consentd/internal/api/strictjson"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
)

// JSON allows mistakes that a protobuf message can't have, such as a time without a zone. They must
// not cost a request its opt-outs. So a form, a write or a signal reaches the handler without the
// parts that can't be decoded, and with a mistake that the handler rejects. The handler then
// records the opt-outs, and nothing that allows. The caller gets the real mistake.
//
// A mistake outside those parts rejects the whole request. An unknown field may be a misspelled
// tenant, and the opt-outs would then be confirmed for the wrong one.

// object is a JSON object whose values aren't decoded yet.
type object map[string]json.RawMessage

// decodeDespite decodes what the opt-outs of a request need. It returns false if the request has no
// opt-outs, or if the invalid field can't be left out.
func decodeDespite(invalid *strictjson.Fault, text []byte, into proto.Message) bool {
	isIn := func(fields ...string) bool {
		contains := func(field string) bool { return strings.HasPrefix(invalid.Field, field) }
		return slices.ContainsFunc(fields, contains)
	}

	switch into := into.(type) {
	case *consentv1.RecordFormRequest:
		return isIn("granted", "evidence", "submitted") && decodeForm(objectOf(text), into)
	case *consentv1.WriteEventsRequest:
		return isIn("events[") && decodeWrite(objectOf(text), into)
	case *consentv1.RecordSignalRequest:
		return isIn("signals.", "occurred") && decodeSignal(objectOf(text), into)
	default:
		return false
	}
}

// decodeForm leaves out a form's consents if they are malformed. If that isn't enough, it leaves
// out the proof, and then the time. The handler requires both.
func decodeForm(form object, into *consentv1.RecordFormRequest) bool {
	// Without refusals, the malformed consents may be the whole form, such as {"ads": false}.
	if _, hasRefusals := form["refused"]; hasRefusals && form.dropUndecodable(into, "granted") {
		form["granted"] = json.RawMessage(`[""]`) // an invalid name
		if form.decode(into) {
			return true
		}
	}

	for _, name := range []string{"evidence", "submitted_at", "submittedAt"} {
		_, isSet := form[name]
		delete(form, name)
		if isSet && form.decode(into) {
			return true
		}
	}
	return false
}

// decodeWrite leaves out an event's proof and time if they are malformed, and the whole event if
// anything else is.
func decodeWrite(write object, into *consentv1.WriteEventsRequest) bool {
	var events []json.RawMessage
	if json.Unmarshal(write["events"], &events) != nil || len(events) > checkcore.MaxWriteEvents {
		return false
	}
	delete(write, "events")
	if !write.decode(into) {
		return false
	}

	for _, text := range events {
		ev := new(consentv1.Event)
		isDecoded := strictjson.Unmarshal(text, ev) == nil
		if !isDecoded {
			rest := objectOf(text)
			isDecoded = rest.dropUndecodable(ev, "evidence", "occurred_at", "occurredAt") &&
				rest.decode(ev)
		}
		if isDecoded {
			into.Events = append(into.Events, ev)
		}
	}

	// An event without a kind is invalid. It also counts as a lost opt-out, which an event that was
	// left out may be.
	into.Events = append(into.Events, new(consentv1.Event))
	return true
}

// decodeSignal leaves out a signal's time and its consent strings if they are malformed.
func decodeSignal(request object, into *consentv1.RecordSignalRequest) bool {
	request.dropUndecodable(into, "occurred_at", "occurredAt")

	signals := objectOf(request["signals"])
	signals.dropUndecodable(new(consentv1.Signals),
		"tc_string", "tcString", "gpp", "gpp_sid", "gppSid", "vendors")
	delete(request, "signals")
	if !request.decode(into) {
		return false
	}

	into.RequestId = "invalid"
	into.Signals = new(consentv1.Signals)
	return signals.decode(into.GetSignals())
}

// objectOf returns nil if text isn't a JSON object, or has a name twice. Either value of that name
// could be the intended one.
func objectOf(text []byte) (fields object) {
	if !jsontext.Value(text).IsValid() || json.Unmarshal(text, &fields) != nil {
		return nil
	}
	return fields
}

// decode replaces the content of a message, and reports whether it succeeded.
func (o object) decode(into proto.Message) bool {
	text, err := json.Marshal(o)
	return o != nil && err == nil && strictjson.Unmarshal(text, into) == nil
}

// dropUndecodable removes the named fields that are invalid in a message of the given type, and
// reports whether it removed any.
func (o object) dropUndecodable(of proto.Message, names ...string) (dropped bool) {
	for _, name := range names {
		value, isSet := o[name]
		if isSet && !(object{name: value}).decode(of.ProtoReflect().New().Interface()) {
			delete(o, name)
			dropped = true
		}
	}
	return dropped
}

// withDecodeError replaces the handler's rejection with decodeErr, if that is set. It keeps the
// handler's details about the opt-outs.
func withDecodeError(err, decodeErr error) error {
	if decodeErr == nil {
		return err
	}

	if outcome := rpcerror.FormOutcome(err); outcome != nil {
		isInvalid := rpcerror.ReasonOf(err) == consentv1.ErrorReason_INVALID_ARGUMENT.String()
		if isInvalid && outcome.GetIsFinal() {
			return rpcerror.Amend(decodeErr, "", nil, outcome)
		}
		return err
	}

	if revision := rpcerror.Metadata(err, apierrors.RevisionKey); revision != "" {
		return rpcerror.Amend(decodeErr, "; only the opt-outs that could be decoded are recorded",
			map[string]string{apierrors.RevisionKey: revision})
	}
	switch rpcerror.Status(err).Code() {
	case codes.InvalidArgument, codes.PermissionDenied: // few roles allow an event without a kind
		return decodeErr
	default:
		return err // such as an outage, after which the caller has to retry
	}
}
