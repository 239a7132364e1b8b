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

// ParseChannelKind returns the channel kind with the given name. It rejects "none", which isn't valid for
// a channel.
func ParseChannelKind(name string) (ChannelKind, bool) {
	if i := slices.Index(KindNames[:], name); i > 0 {
		return ChannelKind(i), true
	}
	return KindNone, false
}
