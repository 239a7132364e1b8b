package wire

import (
	"slices"
	"strings"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/encoding/protowire"
)

// Signals are the privacy choices that a web or ad request carries. They affect permissions with
// tcf, gpc or terminal_equipment in the policy: see docs/ads.md. An opt-out signal or a malformed
// consent string causes a denial. A consent signal applies unless an opt-out is recorded.
type Signals struct {
	// TCString is an IAB Transparency and Consent Framework string (user.consent in OpenRTB).
	TCString string
	// GPP is an IAB Global Privacy Platform string (regs.gpp in OpenRTB). Consent in its EU section
	// applies only if TCString is empty.
	GPP    string
	GPPSID []int32 // the sections of GPP that are in force, as in regs.gpp_sid; nil for all
	GPC    bool    // Global Privacy Control: the header Sec-GPC is 1
	// Vendors optionally lists up to 1,000 Global Vendor List ids to check, such as the bidders of
	// an ad exchange. All are denied if the policy's own vendor is. Ascending order is faster.
	Vendors []uint32
}

// SignalsOf returns the signals in a generated message, or nil.
func SignalsOf(m *consentv1.Signals) *Signals {
	if m == nil {
		return nil
	}
	return &Signals{
		TCString: m.GetTcString(),
		GPP:      m.GetGpp(),
		GPPSID:   m.GetGppSid(),
		GPC:      m.GetGpc(),
		Vendors:  m.GetVendors(),
	}
}

// Message returns the equivalent generated message, or nil.
func (s *Signals) Message() *consentv1.Signals {
	if s == nil {
		return nil
	}
	return &consentv1.Signals{
		TcString: s.TCString,
		Gpp:      s.GPP,
		GppSid:   s.GPPSID,
		Gpc:      s.GPC,
		Vendors:  s.Vendors,
	}
}

// signals decodes a request's Signals field.
func (r *fieldReader) signals() *Signals {
	r.once()
	s := new(Signals)

	fields := fieldReader{left: r.lengthDelimited()}
	for fields.more() {
		switch fields.tag() {
		case 1<<3 | bytesType:
			s.TCString = fields.utf8()
		case 2<<3 | bytesType:
			s.GPP = fields.utf8()
		case 3<<3 | bytesType:
			s.GPPSID = packedVarints(&fields, s.GPPSID)
		case 4<<3 | varintType:
			s.GPC = fields.varint() != 0
		case 5<<3 | bytesType:
			s.Vendors = packedVarints(&fields, s.Vendors)
		default:
			fields.slow = true
		}
	}

	r.require(!fields.slow)
	return s
}

// SignalSet is a bitset of signal kinds.
type SignalSet uint8

// Signal kinds.
const (
	SignalTCString SignalSet = 1 << iota
	SignalGPP
	SignalGPC

	allSignals SignalSet = 1<<iota - 1
)

// signalNames precomputes the field names of each set, so that responses don't allocate.
var signalNames = [allSignals + 1][]string{
	SignalTCString:             {"tc_string"},
	SignalGPP:                  {"gpp"},
	SignalGPC:                  {"gpc"},
	SignalTCString | SignalGPP: {"tc_string", "gpp"},
	SignalTCString | SignalGPC: {"tc_string", "gpc"},
	SignalGPP | SignalGPC:      {"gpp", "gpc"},
	allSignals:                 {"tc_string", "gpp", "gpc"},
}

// SignalSetOf returns the set for the given field names of the Signals message. It ignores unknown
// names, because this version can't have sent such a signal.
func SignalSetOf(names ...string) (set SignalSet) {
	for _, name := range names {
		if bit := slices.Index(signalNames[allSignals], name); bit >= 0 {
			set |= 1 << bit
		}
	}
	return set
}

// Has reports whether a kind of signal is in the set.
func (s SignalSet) Has(kind SignalSet) bool { return s&kind != 0 }

// Names returns the API field names of the signals in s, or nil if s is empty.
func (s SignalSet) Names() []string { return slices.Clone(s.names()) }

func (s SignalSet) names() []string { return signalNames[s&allSignals] }

// String returns the names, separated by commas.
func (s SignalSet) String() string { return strings.Join(s.names(), ", ") }

// Considered mirrors consentv1.Considered. The zero value represents an absent message.
type Considered struct {
	AlsoKnownAs        uint32
	TCString, GPP, GPC bool
	Vendors            uint32
}

// ConsideredAll returns the value for a response that considered all aliases and signals of its
// request.
func ConsideredAll(alsoKnownAs int, s *Signals) Considered {
	c := Considered{AlsoKnownAs: uint32(alsoKnownAs)}
	if s != nil {
		c.TCString = s.TCString != ""
		c.GPP = s.GPP != ""
		c.GPC = s.GPC
		c.Vendors = uint32(len(s.Vendors))
	}
	return c
}

// Ignored lists the parts of a request (aliases or signals) that the response didn't consider, or
// returns nil. Older replicas ignore fields that they don't know. Such a response may miss an
// opt-out, and must not be used.
func (c Considered) Ignored(alsoKnownAs []string, s *Signals) (parts []string) {
	all := ConsideredAll(len(alsoKnownAs), s)
	if c == all {
		return nil
	}
	for _, part := range []struct {
		name      string
		isIgnored bool
	}{
		{"further ids", c.AlsoKnownAs != all.AlsoKnownAs},
		{"the consent string", c.TCString != all.TCString},
		{"the GPP string", c.GPP != all.GPP},
		{"Global Privacy Control", c.GPC != all.GPC},
		{"the vendors", c.Vendors != all.Vendors},
	} {
		if part.isIgnored {
			parts = append(parts, part.name)
		}
	}
	return parts
}

// ConsideredOf converts a generated message to a Considered.
func ConsideredOf(m *consentv1.Considered) Considered {
	return Considered{
		AlsoKnownAs: m.GetAlsoKnownAs(),
		TCString:    m.GetTcString(),
		GPP:         m.GetGpp(),
		GPC:         m.GetGpc(),
		Vendors:     m.GetVendors(),
	}
}

// Message returns the equivalent generated message, or nil.
func (c Considered) Message() *consentv1.Considered {
	if c == (Considered{}) {
		return nil
	}
	m := &consentv1.Considered{
		AlsoKnownAs: c.AlsoKnownAs,
		TcString:    c.TCString,
		Gpp:         c.GPP,
		Gpc:         c.GPC,
	}
	if c.Vendors != 0 {
		m.Vendors = &c.Vendors
	}
	return m
}

func appendConsidered(b []byte, field byte, c Considered) []byte {
	if c == (Considered{}) {
		return b
	}
	b, at := beginMessage(b, field)
	b = appendVarint(b, 1, uint64(c.AlsoKnownAs))
	b = appendVarint(b, 2, protowire.EncodeBool(c.TCString))
	b = appendVarint(b, 3, protowire.EncodeBool(c.GPP))
	b = appendVarint(b, 4, protowire.EncodeBool(c.GPC))
	return endMessage(appendVarint(b, 5, uint64(c.Vendors)), at)
}

// considered decodes a response's Considered field.
func (r *fieldReader) considered() (c Considered) {
	r.once()
	p := fieldReader{left: r.lengthDelimited()}
	for p.more() {
		switch p.tag() {
		case 1<<3 | varintType:
			c.AlsoKnownAs = uint32(p.varint())
		case 2<<3 | varintType:
			c.TCString = p.varint() != 0
		case 3<<3 | varintType:
			c.GPP = p.varint() != 0
		case 4<<3 | varintType:
			c.GPC = p.varint() != 0
		case 5<<3 | varintType:
			c.Vendors = uint32(p.varint())
		default:
			p.slow = true
		}
	}
	r.require(!p.slow)
	return c
}
