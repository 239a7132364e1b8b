package gateway

import (
	"encoding/json"
	"strings"

	"github.com/consentd/consentd/internal/api/strictjson"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"google.golang.org/protobuf/proto"
)

// JSON allows mistakes that a protobuf message can't have, such as a time without a zone. They must
// not cost a form its opt-outs. So a form whose time or proof can't be decoded reaches the handler
// without them. The handler records its opt-outs, and rejects the rest.
//
// Any other mistake rejects the whole request. An unknown field may be a misspelled tenant, and the
// opt-outs would then be confirmed for the wrong one.

// decodeFormDespite decodes a form without its proof, and without its time if that is invalid too.
// It returns false if into isn't a form, or if something else is wrong.
func decodeFormDespite(fault *strictjson.Fault, text []byte, into proto.Message) bool {
	_, isForm := into.(*consentv1.RecordFormRequest)
	isDispensable := strings.HasPrefix(fault.Field, "evidence") ||
		strings.HasPrefix(fault.Field, "submitted")

	var fields map[string]json.RawMessage
	if !isForm || !isDispensable || json.Unmarshal(text, &fields) != nil {
		return false
	}

	for _, name := range []string{"evidence", "submitted_at", "submittedAt"} {
		delete(fields, name)
		rest, err := json.Marshal(fields)
		if err == nil && strictjson.Unmarshal(rest, into) == nil {
			return true
		}
	}
	return false
}

// withFormFault replaces the handler's report of a missing time or proof with the real mistake, if
// fault is set.
func withFormFault(err, fault error) error {
	isInvalid := rpcerror.ReasonOf(err) == consentv1.ErrorReason_INVALID_ARGUMENT.String()
	if outcome := rpcerror.FormOutcome(err); fault != nil && isInvalid && outcome.GetIsFinal() {
		return rpcerror.Amend(fault, "", nil, outcome)
	}
	return err
}
