package consent

import "log/slog"

// Reason identifies the decision table rule that produced a decision. The values match the proto
// enum, which documents each reason and its legal source.
type Reason uint8

// Reasons for ALLOW decisions.
const (
	ReasonConsent            Reason = 1 // the consent meets every condition
	ReasonExistingCustomer   Reason = 2 // marketing of similar goods to an existing customer
	ReasonLegitimateInterest Reason = 3 // a documented legitimate interest
	ReasonPresumedConsent    Reason = 4 // a business is presumed to consent to phone calls
	ReasonContract           Reason = 5 // necessary for an active contract
	ReasonLegalObligation    Reason = 6 // required by a statute cited in the policy
	ReasonVitalInterest      Reason = 7 // a vital interest
	ReasonPublicTask         Reason = 8 // a public task
)

// Reasons for DENY decisions.
const (
	ReasonMinorProtected             Reason = 20 // advertising to minors is restricted
	ReasonSpecialCategory            Reason = 21 // use of special-category data is restricted
	ReasonErased                     Reason = 22 // erased, and nothing newer is recorded
	ReasonSuppressed                 Reason = 23 // on the suppression list
	ReasonRestricted                 Reason = 24 // processing is restricted
	ReasonObjectedMarketing          Reason = 25 // objected to marketing
	ReasonUndeliverable              Reason = 26 // bounced, with no successful delivery since
	ReasonWithdrawn                  Reason = 27 // consent was withdrawn
	ReasonRefused                    Reason = 28 // consent was asked for and refused
	ReasonObjected                   Reason = 29 // objected to this processing
	ReasonAutomatedDecision          Reason = 30 // an automated decision lacks a valid basis
	ReasonTerminalConsentRequired    Reason = 31 // access to a device needs consent
	ReasonMinorNoGuardian            Reason = 32 // underage, without guardian authorization
	ReasonChannelConsentRequired     Reason = 33 // marketing over this channel needs consent
	ReasonNoConsent                  Reason = 34 // consent was never requested
	ReasonPending                    Reason = 35 // a consent request is awaiting a response
	ReasonInvalidated                Reason = 36 // consent is invalid, e.g. a pre-ticked box
	ReasonUnproven                   Reason = 37 // the consent lacks proof
	ReasonUnconfirmed                Reason = 38 // the double opt-in wasn't confirmed
	ReasonNotYetValid                Reason = 39 // the consent becomes valid later
	ReasonExpired                    Reason = 40 // expired by policy or by its end date
	ReasonDormant                    Reason = 41 // the consent has been unused for too long
	ReasonNoticeOutdated             Reason = 42 // given under an outdated notice
	ReasonExistingCustomerConditions Reason = 43 // a condition of Sec. 7(3) UWG isn't met
	ReasonInterestUndocumented       Reason = 44 // legitimate interest lacks assessment or notice
	ReasonNoRelationship             Reason = 45 // the relationship isn't recorded
	ReasonNoContract                 Reason = 46 // not required by an active contract
	ReasonNoBasis                    Reason = 47 // no rule allows it
	ReasonSignalRefused              Reason = 48 // the request's consent string refuses it
	ReasonSignalObjected             Reason = 49 // the request carries a GPC or GPP opt-out
	ReasonSignalInvalid              Reason = 50 // the request's consent string is unusable
	ReasonUnclassified               Reason = 51 // opted out of advertising, which this may be
)

var reasonNames = [...]string{
	1: "CONSENT",
	"EXISTING_CUSTOMER",
	"LEGITIMATE_INTEREST",
	"PRESUMED_CONSENT",
	"CONTRACT",
	"LEGAL_OBLIGATION",
	"VITAL_INTEREST",
	"PUBLIC_TASK",
	20: "MINOR_PROTECTED",
	"SPECIAL_CATEGORY",
	"ERASED",
	"SUPPRESSED",
	"RESTRICTED",
	"OBJECTED_MARKETING",
	"UNDELIVERABLE",
	"WITHDRAWN",
	"REFUSED",
	"OBJECTED",
	"AUTOMATED_DECISION",
	"TERMINAL_CONSENT_REQUIRED",
	"MINOR_NO_GUARDIAN",
	"CHANNEL_CONSENT_REQUIRED",
	"NO_CONSENT",
	"PENDING",
	"INVALIDATED",
	"UNPROVEN",
	"UNCONFIRMED",
	"NOT_YET_VALID",
	"EXPIRED",
	"DORMANT",
	"NOTICE_OUTDATED",
	"EXISTING_CUSTOMER_CONDITIONS",
	"INTEREST_UNDOCUMENTED",
	"NO_RELATIONSHIP",
	"NO_CONTRACT",
	"NO_BASIS",
	"SIGNAL_REFUSED",
	"SIGNAL_OBJECTED",
	"SIGNAL_INVALID",
	"UNCLASSIFIED",
}

// String returns the reason's proto enum name, without the prefix.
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

// Allows reports whether r is an ALLOW reason. Such reasons are numbered 1 to 19.
func (r Reason) Allows() bool { return r >= ReasonConsent && r <= lastAllowing }
