package event

import "slices"

// ReachesPhones reports whether a channel of kind k sends to a phone number.
func (k ChannelKind) ReachesPhones() bool {
	return slices.Contains([]ChannelKind{KindSMS, KindMessenger, KindFax, KindAutocall, KindPhone}, k)
}

// SendsMessages reports whether a channel of kind k sends messages or makes calls.
func (k ChannelKind) SendsMessages() bool {
	return k.ReachesPhones() || k == KindEmail || k == KindPost || k == KindPush
}

// KindByName returns the kind that a channel's name suggests, for callers that lack the policy.
func KindByName(channel string) ChannelKind {
	if channel == "whatsapp" || channel == "call" || channel == "calls" {
		return KindPhone
	}
	kind, _ := ParseChannelKind(channel)
	return kind
}
