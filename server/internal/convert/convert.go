// Package convert validates request fields, and converts between API messages and the types of
// the rules. Downstream code sees only valid events and normalized ids.
//
// An error names the invalid field. It never quotes an id or an invalid name, because a name may be
// a person's id in the wrong field.
//
// The rules for events are asymmetric. An event that may allow something is rejected if the policy
// doesn't declare its permission, unless it precedes that permission's removal. A blocking event is
// accepted with any permission and any time, because a rejected opt-out may be lost.
package convert

import (
	"net"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"github.com/consentd/consentd/server/internal/rpcerror"
)

// DefaultTenant is the tenant used when a request doesn't specify one.
const DefaultTenant = "default"

// TenantName returns the tenant of a request, or an error for an invalid name.
func TenantName(name string) (string, error) {
	if name == "" {
		return DefaultTenant, nil
	}

	// Don't return ValidName's error: it quotes the name, which may be a person's id sent in the
	// wrong field.
	if event.ValidName(name) != nil {
		return "", rpcerror.Invalid("tenant",
			"invalid name: use 1 to 64 characters of a to z, 0 to 9, _ - and .")
	}
	return name, nil
}

// Consistency converts the consistency of a request, which may be nil.
func Consistency(c *consentv1.Consistency) (consent.Consistency, error) {
	if token := c.GetAtLeast(); token != "" {
		revision, err := consent.ParseRevision(token)
		if err != nil {
			return consent.Consistency{}, rpcerror.Invalid("consistency.at_least",
				"invalid revision: copy it unchanged from a response")
		}
		return consent.Consistency{AtLeast: revision}, nil
	}
	return consent.Consistency{Full: c.GetFullyConsistent()}, nil
}

// Question returns the evaluator's options from the fields of a request.
func Question(t consentv1.SubjectType, similarGoods bool) (rules.Question, error) {
	switch t {
	case consentv1.SubjectType_SUBJECT_TYPE_UNSPECIFIED,
		consentv1.SubjectType_SUBJECT_TYPE_CONSUMER:
		return rules.Question{SubjectType: consent.Consumer, SimilarGoods: similarGoods}, nil
	case consentv1.SubjectType_SUBJECT_TYPE_BUSINESS:
		return rules.Question{SubjectType: consent.Business, SimilarGoods: similarGoods}, nil
	default:
		return rules.Question{}, rpcerror.Invalid("subject_type",
			"unknown subject type %d: use a SubjectType value, or omit it", t)
	}
}

// Decision converts a decision to the API's enum.
func Decision(allowed bool) consentv1.Decision {
	if allowed {
		return consentv1.Decision_DECISION_ALLOW
	}
	return consentv1.Decision_DECISION_DENY
}

// obligationSets maps each set of obligations to a shared slice.
var obligationSets = [...][]consentv1.Obligation{
	0:                  nil,
	consent.LogUse:     {consentv1.Obligation_OBLIGATION_LOG_USE},
	consent.ShowOptOut: {consentv1.Obligation_OBLIGATION_SHOW_OPT_OUT},
	consent.LogUse | consent.ShowOptOut: {
		consentv1.Obligation_OBLIGATION_LOG_USE, consentv1.Obligation_OBLIGATION_SHOW_OPT_OUT,
	},
}

// Obligations returns a set of obligations as a list. The list is shared, and must not be changed.
func Obligations(set consent.Obligations) []consentv1.Obligation { return obligationSets[set] }

// Subject validates a subject id and normalizes it for the tenant. Downstream code uses only the
// normalized form.
func Subject(id string, t *policy.Tenant) (string, error) {
	normalized, usable := subjectid.Normalize(id, t.KeepsCase())
	if !usable {
		return "", rpcerror.Invalid("subject", "it %s", subjectid.Unusable)
	}
	return normalized, nil
}

// CheckableSubject normalizes a check's subject id. Unlike Subject, it also rejects placeholder ids
// produced by an unset variable.
func CheckableSubject(id string, keepCase bool) (string, error) {
	normalized, problem := consent.CheckableSubject(id, keepCase)
	if problem != "" {
		return "", rpcerror.Invalid("subject", "it %s", problem)
	}
	return normalized, nil
}

// Permissions returns the permissions of a check, or the batch's if it names none.
func Permissions(q *wire.BatchQuestions, one *wire.Question) []string {
	if len(one.Permissions) > 0 {
		return one.Permissions
	}
	return q.Permissions
}

// maxNameBytes is the maximum length of a replica name, cluster name or replica address.
const maxNameBytes = 255

// CheckName validates a request field that holds a replica or cluster name.
func CheckName(field, name string) error {
	hasValidSize := name != "" && len(name) <= maxNameBytes
	if !hasValidSize || !utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl) {
		return rpcerror.Invalid(field, "invalid name of %d bytes: use 1 to %d bytes of UTF-8 "+
			"without control characters", len(name), maxNameBytes)
	}
	return nil
}

// CheckHostPort validates a request field that holds a replica address.
func CheckHostPort(field, address string) error {
	if !isHostPort(address) || len(address) > maxNameBytes {
		return rpcerror.Invalid(field, "invalid address: use host:port")
	}
	return nil
}

// isHostPort reports whether an address has a host and a numeric port.
func isHostPort(address string) bool {
	host, port, err := net.SplitHostPort(address)
	if err != nil || host == "" {
		return false
	}

	_, err = strconv.ParseUint(port, 10, 16)
	return err == nil
}
