package event

import "slices"

// ChannelKind is the legal category of a channel.
type ChannelKind uint8

// The kinds of channel. KindNone is for purposes without channels.
const (
	KindNone ChannelKind = iota
	KindEmail
	KindSMS
	KindMessenger
	KindFax
	KindAutocall
	KindPhone
	KindPost
	KindPush
	KindWeb
	KindApp
)

// KindNames lists the names of the channel kinds, indexed by ChannelKind.
var KindNames = [...]string{"none", "email", "sms", "messenger", "fax", "autocall", "phone", "post",
	"push", "web", "app"}

// IsOutbound reports whether the kind is an outbound channel (messages, calls or postal mail),
// which may carry direct marketing. Web and app only show content to visitors.
func (k ChannelKind) IsOutbound() bool { return k >= KindEmail && k <= KindPush }

// String returns the kind's name as used in policies. A channel with this name needs no
// declaration.
func (k ChannelKind) String() string {
	if int(k) < len(KindNames) {
		return KindNames[k]
	}
	return "unknown"
}

// ParseChannelKind returns the channel kind with the given name. It rejects "none", which isn't
// valid for a channel.
func ParseChannelKind(name string) (ChannelKind, bool) {
	if i := slices.Index(KindNames[:], name); i > 0 {
		return ChannelKind(i), true
	}
	return KindNone, false
}

// Confirms reports whether a confirmation by this method proves that the person owns their address
// on a channel of kind k. For example, a click in an email doesn't prove ownership of a phone
// number entered on the same form (BGH I ZR 164/09, headnote c). MethodUnknown is treated like a
// click in an email.
func (m Method) Confirms(k ChannelKind) bool {
	// A person who confirms on paper or in person provides the address directly.
	isTold := m == MethodPaper || m == MethodInPerson
	switch k {
	case KindEmail:
		// Accept every valid method except SMS and phone, because the link in a confirmation email
		// may lead to a form, an app or a banner.
		return m != MethodSMS && m != MethodPhone && !m.IsInvalid()
	case KindSMS, KindMessenger, KindAutocall, KindPhone: // channels that use a phone number
		return m == MethodSMS || m == MethodPhone || isTold
	case KindFax:
		// A fax number can be verified by a call, but not by SMS.
		return m == MethodPhone || isTold
	case KindPost:
		// A postal address can't be verified online or by phone.
		return isTold
	default: // these channels have no address to verify
		return !m.IsInvalid()
	}
}
