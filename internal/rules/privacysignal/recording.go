package privacysignal

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/proto/wire"
	"github.com/consentd/consentd/tcf"
)

// Source values for events recorded from signals. They are stored, so they never change.
const (
	SourceTCF = "tcf/" // followed by the CMP id
	SourceGPP = "gpp/" // followed by the section number
	SourceGPC = "gpc"
)

// Evidence identifies the TC string of a request.
type Evidence struct {
	TCString  string
	At        time.Time // start of the day on which the person made their choices
	Expiry    time.Time // when the string's consents expire
	Source    string    // the CMP, such as tcf/300
	Reference string    // the hash of the string, as sha256:HEX
}

// ErrNoTCString is returned for a request without an applicable TC string.
var ErrNoTCString = errors.New("no consent string")

// EvidenceOf returns the evidence for a person's choices, taken from the TC string or else the GPP
// string's EU section. It returns ErrNoTCString if neither applies, or a tcf error if the string is
// malformed.
func EvidenceOf(s *wire.Signals) (Evidence, error) {
	text := s.TCString
	applicable, _ := inForce(s.GPPSID)
	if text == "" && s.GPP != "" && applicable.has(tcf.SectionEU) {
		gpp, err := tcf.ParseGPP(s.GPP)
		if err != nil {
			return Evidence{}, err
		}
		text, _ = gpp.Section(tcf.SectionEU)
	}
	if text == "" {
		return Evidence{}, ErrNoTCString
	}

	answers, err := tcf.Parse(text)
	if err != nil {
		return Evidence{}, err
	}

	cmp, _, _ := answers.CMP()
	// Ignore base64 padding, which some pages append.
	sum := sha256.Sum256([]byte(strings.ReplaceAll(text, "=", "")))
	return Evidence{
		TCString:  text,
		At:        answers.Updated(),
		Expiry:    answers.Expiry(),
		Source:    SourceTCF + strconv.Itoa(cmp),
		Reference: "sha256:" + hex.EncodeToString(sum[:]),
	}, nil
}

// DecodeTC is like Decode, but reads only TC strings. This keeps Global Privacy Control and other
// GPP sections from masking the person's choices in the consent dialog.
func DecodeTC(s *wire.Signals) Answers {
	strings := wire.Signals{TCString: s.TCString}
	if applicable, _ := inForce(s.GPPSID); applicable.has(tcf.SectionEU) {
		strings.GPP = s.GPP
		strings.GPPSID = []int32{int32(tcf.SectionEU)}
	}
	return Decode(&strings)
}

// Answered returns what the person chose for a permission in the consent dialog. It returns the
// zero Signal for a refusal that wasn't their choice: a publisher restriction, or a purpose that
// the CMP didn't ask about.
func (a *Answers) Answered(
	p *policy.Policy, permission *policy.Permission, now time.Time,
) rules.Signal {
	f := a.findOwnVendor(p, permission, now)
	if f.signal.Kind == rules.SignalRefused && !f.isPersonal() {
		return rules.Signal{}
	}
	f.signal.Why = f.describe(&p.TCF)
	return f.signal
}

// HasBlankPublisher reports whether a Publisher TC segment with only zeros denies the permission.
func (a *Answers) HasBlankPublisher(
	p *policy.Policy, permission *policy.Permission, now time.Time,
) bool {
	return a.findOwnVendor(p, permission, now).cause == emptyPublisher
}

// AcceptsInterest reports whether a valid TC string shows that the permission's legitimate
// interests were disclosed, and that the person didn't object.
func (a *Answers) AcceptsInterest(
	p *policy.Policy, permission *policy.Permission, now time.Time,
) bool {
	return a.findOwnVendor(p, permission, now).cause == byInterest
}

// ObjectionSource returns the source of the person's objection to ads: SourceGPC, or SourceGPP with
// a US section. It is empty if the request has none.
func (a *Answers) ObjectionSource() string {
	switch {
	case a.gpc:
		return SourceGPC
	case a.doNotSell != 0:
		return SourceGPP + strconv.Itoa(int(a.doNotSell))
	default:
		return ""
	}
}

// ObjectionPrefix returns "gpc/" or "gpp/" for the source of a signal's objection, and otherwise
// "". Any source with that prefix counts as the signal too, so that a retracted objection can be
// recorded again under a new source.
func ObjectionPrefix(source string) string {
	const prefixGPC = SourceGPC + "/"
	switch {
	case source == SourceGPC, strings.HasPrefix(source, prefixGPC):
		return prefixGPC
	case strings.HasPrefix(source, SourceGPP):
		return SourceGPP
	default:
		return ""
	}
}

// USSection reports whether a US section is in force. It returns an error if a section in
// force is missing or can't be read.
func (a *Answers) USSection() (isInForce bool, err error) {
	if a.optOutErr != nil {
		return a.hasUS, fmt.Errorf("section %d of the GPP string: %s", a.optOut,
			strings.TrimPrefix(a.optOutErr.Error(), "tcf: "))
	}
	return a.hasUS, a.gppErr
}
