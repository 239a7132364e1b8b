package consent

import "log/slog"

// Reason names the rule of the decision table that decided. The values match the proto enum, which
// explains each with its legal source.
type Reason uint8

// The reasons of an ALLOW.
const (
	ReasonConsent            Reason = 1 // the consent meets every condition
	ReasonExistingCustomer   Reason = 2 // an existing customer, and similar goods
	ReasonLegitimateInterest Reason = 3 // a documented legitimate interest
	ReasonPresumedConsent    Reason = 4 // presumed consent of a business, by phone
	ReasonContract           Reason = 5 // necessary for a contract that is active
	ReasonLegalObligation    Reason = 6 // a statute that the policy names requires it
	ReasonVitalInterest      Reason = 7 // a vital interest
	ReasonPublicTask         Reason = 8 // a public task
)

// The reasons of a DENY.
const (
	ReasonMinorProtected             Reason = 20 // under 18, and profiled ads or marketing
	ReasonSpecialCategory            Reason = 21 // special categories of data
	ReasonErased                     Reason = 22 // erased, and nothing newer is recorded
	ReasonSuppressed                 Reason = 23 // on the suppression list
	ReasonRestricted                 Reason = 24 // processing is restricted
	ReasonObjectedMarketing          Reason = 25 // objected to marketing
	ReasonUndeliverable              Reason = 26 // messages bounce; a new delivery lifts it
	ReasonWithdrawn                  Reason = 27 // consent was withdrawn
	ReasonRefused                    Reason = 28 // consent was asked for and refused
	ReasonObjected                   Reason = 29 // objected to this processing
	ReasonAutomatedDecision          Reason = 30 // an automated decision lacks a valid basis
	ReasonTerminalConsentRequired    Reason = 31 // access to a device needs consent
	ReasonMinorNoGuardian            Reason = 32 // too young, and no guardian authorized it
	ReasonChannelConsentRequired     Reason = 33 // marketing over this channel needs consent
	ReasonNoConsent                  Reason = 34 // consent was never asked for
	ReasonPending                    Reason = 35 // consent was asked for, without an answer
	ReasonInvalidated                Reason = 36 // invalid: pre-ticked, bought, failed an audit
	ReasonUnproven                   Reason = 37 // nothing proves the consent
	ReasonUnconfirmed                Reason = 38 // the double opt-in wasn't confirmed
	ReasonNotYetValid                Reason = 39 // the consent becomes valid later
	ReasonExpired                    Reason = 40 // expired by policy or by its end date
	ReasonDormant                    Reason = 41 // the consent wasn't used for too long
	ReasonNoticeOutdated             Reason = 42 // given under an outdated notice
	ReasonExistingCustomerConditions Reason = 43 // a condition of Sec. 7(3) UWG isn't met
	ReasonInterestUndocumented       Reason = 44 // no assessment or notice for an interest
	ReasonNoRelationship             Reason = 45 // the relationship isn't recorded
	ReasonNoContract                 Reason = 46 // no active contract needs this
	ReasonNoBasis                    Reason = 47 // no rule allows it
	ReasonSignalRefused              Reason = 48 // the request's consent string refuses it
	ReasonSignalObjected             Reason = 49 // the request objects, by GPC or GPP
	ReasonSignalInvalid              Reason = 50 // the request's consent string is unusable
)

var reasonNames = [...]string{
	1: "CONSENT", "EXISTING_CUSTOMER", "LEGITIMATE_INTEREST", "PRESUMED_CONSENT", "CONTRACT",
	"LEGAL_OBLIGATION", "VITAL_INTEREST", "PUBLIC_TASK",
	20: "MINOR_PROTECTED", "SPECIAL_CATEGORY", "ERASED", "SUPPRESSED", "RESTRICTED",
	"OBJECTED_MARKETING", "UNDELIVERABLE", "WITHDRAWN", "REFUSED", "OBJECTED", "AUTOMATED_DECISION",
	"TERMINAL_CONSENT_REQUIRED", "MINOR_NO_GUARDIAN", "CHANNEL_CONSENT_REQUIRED", "NO_CONSENT",
	"PENDING", "INVALIDATED", "UNPROVEN", "UNCONFIRMED", "NOT_YET_VALID", "EXPIRED", "DORMANT",
	"NOTICE_OUTDATED", "EXISTING_CUSTOMER_CONDITIONS", "INTEREST_UNDOCUMENTED", "NO_RELATIONSHIP",
	"NO_CONTRACT", "NO_BASIS", "SIGNAL_REFUSED", "SIGNAL_OBJECTED", "SIGNAL_INVALID",
}

// String returns the reason's name in the proto, without its prefix.
func (r Reason) String() string {
	if int(r) < len(reasonNames) && reasonNames[r] != "" {
		return reasonNames[r]
	}
	return "UNSPECIFIED"
}

// LogValue implements slog.LogValuer, so that JSON handlers log the name instead of a number.
func (r Reason) LogValue() slog.Value { return slog.StringValue(r.String()) }

// lastAllowing is the end of the range reserved for ALLOW reasons. It must never change, because
// older callers classify unknown reasons by number.
const lastAllowing Reason = 19

// Allows reports whether the reason belongs to an ALLOW. Such reasons are numbered 1 to 19.
func (r Reason) Allows() bool { return r >= ReasonConsent && r <= lastAllowing }
