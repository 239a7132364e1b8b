package server

import (
	"encoding/base64"
	"encoding/binary"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/protoevent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"google.golang.org/protobuf/types/known/timestamppb"
)

const defaultTenant = "default"

// tenantName returns the tenant of a request, or an error for an invalid name.
func tenantName(name string) (string, error) {
	if name == "" {
		return defaultTenant, nil
	}

	// The message of ValidName repeats the name, which may be a person's id in the wrong field.
	if consent.ValidName(name) != nil {
		return "", rpcerror.Invalid("tenant",
			"invalid name: use 1 to 64 characters of a to z, 0 to 9, _ - and .")
	}
	return name, nil
}

// consistencyOf converts the consistency of a request, which may be nil.
func consistencyOf(c *consentv1.Consistency) (consent.Consistency, error) {
	if token := c.GetAtLeast(); token != "" {
		revision, err := consent.ParseRevision(token)
		if err != nil {
			return consent.Consistency{}, rpcerror.Invalid("consistency.at_least",
				"invalid revision: copy it unchanged from a reply")
		}
		return consent.Consistency{AtLeast: revision}, nil
	}
	return consent.Consistency{Full: c.GetFullyConsistent()}, nil
}

// questionOf returns the evaluator's options from the fields of a request.
func questionOf(t consentv1.SubjectType, similarGoods bool) (consent.Question, error) {
	switch t {
	case consentv1.SubjectType_SUBJECT_TYPE_UNSPECIFIED,
		consentv1.SubjectType_SUBJECT_TYPE_CONSUMER:
		return consent.Question{SubjectType: consent.Consumer, SimilarGoods: similarGoods}, nil
	case consentv1.SubjectType_SUBJECT_TYPE_BUSINESS:
		return consent.Question{SubjectType: consent.Business, SimilarGoods: similarGoods}, nil
	default:
		return consent.Question{}, rpcerror.Invalid("subject_type",
			"unknown subject type %d: use one of the enum, or omit it", t)
	}
}

func decisionOf(allowed bool) consentv1.Decision {
	if allowed {
		return consentv1.Decision_DECISION_ALLOW
	}
	return consentv1.Decision_DECISION_DENY
}

// obligationSets has a shared list for each set of obligations. The lists are read-only.
var obligationSets = [...][]consentv1.Obligation{
	0:                  nil,
	consent.LogUse:     {consentv1.Obligation_OBLIGATION_LOG_USE},
	consent.ShowOptOut: {consentv1.Obligation_OBLIGATION_SHOW_OPT_OUT},
	consent.LogUse | consent.ShowOptOut: {
		consentv1.Obligation_OBLIGATION_LOG_USE, consentv1.Obligation_OBLIGATION_SHOW_OPT_OUT,
	},
}

func timestamp(t consent.Time) *timestamppb.Timestamp { return protoevent.Timestamp(t) }

func timeOf(t *timestamppb.Timestamp) consent.Time { return protoevent.Time(t) }

// normalizeSubject returns the normalized id of a tenant's subject, or an error for an unusable id.
// All code behind the handlers uses the normalized form.
func normalizeSubject(id string, t *consent.Tenant) (string, error) {
	normalized, usable := consent.NormalizeSubject(id, t.KeepsCase())
	if !usable {
		return "", rpcerror.Invalid("subject", "it %s", consent.UnusableID)
	}
	return normalized, nil
}

// checkedSubject normalizes the id of a question. Unlike normalizeSubject, it also refuses an id
// that comes from an unset variable.
func checkedSubject(id string, keepCase bool) (string, error) {
	normalized, fault := consent.CheckableSubject(id, keepCase)
	if fault != "" {
		return "", rpcerror.Invalid("subject", "it %s", fault)
	}
	return normalized, nil
}

// The first byte of a page token identifies the list, so that the tokens of different lists can't
// be mixed up.
const (
	historyPages byte = 1
	policyPages  byte = 2
	importPages  byte = 3
)

// These constants are the default and the largest number of results in a page.
const (
	defaultPage = 100
	maxPage     = 1000
)

// pageSize returns the number of results of a page. As AIP-158 specifies, a larger value than the
// maximum gives the maximum.
func pageSize(requested int32) (int, error) {
	switch {
	case requested == 0:
		return defaultPage, nil
	case requested < 0:
		return 0, rpcerror.Invalid("page_size", "%d: use 1 to %d, or 0 for %d", requested, maxPage,
			defaultPage)
	}
	return min(int(requested), maxPage), nil
}

// historyPosition is the last event of a page of a history.
type historyPosition struct {
	OccurredAt consent.Time
	Index      uint64
	Ordinal    uint32
}

// pageToken encodes the last element of a page, which has a fixed size.
func pageToken(pages byte, last any) string {
	raw, _ := binary.Append([]byte{pages}, binary.BigEndian, last) // a fixed size gives no error
	return base64.RawURLEncoding.EncodeToString(raw)
}

// parsePageToken decodes the last element of the page before. An empty token stands for the first
// page, and changes nothing.
func parsePageToken(token string, pages byte, last any) error {
	if token == "" {
		return nil
	}

	size := 1 + binary.Size(last)
	raw, err := base64.RawURLEncoding.Strict().DecodeString(token)
	// The decoder skips line breaks, so the token's length is compared as well.
	hasSize := len(raw) == size && len(token) == base64.RawURLEncoding.EncodedLen(size)
	if err != nil || !hasSize || raw[0] != pages {
		return rpcerror.Invalid("page_token",
			"invalid page token: copy next_page_token unchanged from the previous reply")
	}

	_, err = binary.Decode(raw[1:], binary.BigEndian, last)
	return err
}
