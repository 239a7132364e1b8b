package signals

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/proto/wire"
	"github.com/consentd/consentd/tcf"
)

// The sources of the events that signals are recorded as. They are stored, so they never change.
const (
	SourceTCF = "tcf/" // and the id of the dialog's software
	SourceGPP = "gpp/" // and the number of the section
	SourceGPC = "gpc"
)

// Evidence identifies the TC string of a request.
type Evidence struct {
	TCString  string
	At        time.Time // the beginning of the day on which the person answered
	Expiry    time.Time // of the consents in the string
	Source    string    // the consent dialog's software, as tcf/300
	Reference string    // the hash of the string, as sha256:HEX
}

// ErrNoTCString is returned for a request without answers to a consent dialog.
var ErrNoTCString = errors.New("no consent string")

// EvidenceOf returns the evidence for a person's answers: the TC string, or else the section for
// the EU of the GPP string. It returns ErrNoTCString if there is none in force, or an error of
// package tcf for a string that can't be read.
func EvidenceOf(s *wire.Signals) (Evidence, error) {
	text := s.TCString
	counting, _ := inForce(s.GPPSID)
	if text == "" && s.GPP != "" && counting.has(tcf.SectionEU) {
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
	// Some pages append padding characters, which doesn't make another answer.
	sum := sha256.Sum256([]byte(strings.ReplaceAll(text, "=", "")))
	return Evidence{
		TCString: text, At: answers.Updated(), Expiry: answers.Expiry(),
		Source: SourceTCF + strconv.Itoa(cmp), Reference: "sha256:" + hex.EncodeToString(sum[:]),
	}, nil
}

// DecodeTC is Decode for the TC strings of a request alone, so that no objection in the request
// hides the person's answer to the dialog.
func DecodeTC(s *wire.Signals) Answers {
	strings := wire.Signals{TCString: s.TCString}
	if counting, _ := inForce(s.GPPSID); counting.has(tcf.SectionEU) {
		strings.GPP = s.GPP
		strings.GPPSID = []int32{int32(tcf.SectionEU)}
	}
	return Decode(&strings)
}

// Answered returns the signal of Explain, if it is what the person answered. A denial because of
// the publisher, or of a dialog that didn't ask, is no answer.
func (a *Answers) Answered(
	p *consent.Policy, permission *consent.Permission, now time.Time,
) consent.Signal {
	f := a.findOwnVendor(p, permission, now)
	if f.signal.Kind == consent.SignalRefused && !f.isPersonal() {
		return consent.Signal{}
	}
	f.signal.Why = f.words(&p.TCF)
	return f.signal
}

// AcceptsInterest reports whether a valid TC string says that the person was told of the legitimate
// interests behind a permission, and didn't object.
func (a *Answers) AcceptsInterest(
	p *consent.Policy, permission *consent.Permission, now time.Time,
) bool {
	return a.findOwnVendor(p, permission, now).cause == byInterest
}

// ObjectionSource returns the source of the person's objection to ads: SourceGPC, or SourceGPP with
// a section for the US. It is empty if the request has none.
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

// USSection reports whether a section for the US is in force. It returns an error if a section in
// force is missing or can't be read.
func (a *Answers) USSection() (isInForce bool, err error) {
	if a.optOutErr != nil {
		return a.hasUS, fmt.Errorf("section %d of the GPP string: %s", a.optOut,
			strings.TrimPrefix(a.optOutErr.Error(), "tcf: "))
	}
	return a.hasUS, a.gppErr
}
