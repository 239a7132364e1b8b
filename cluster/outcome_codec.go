package cluster

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/consentd/consentd/cluster/internal/codec"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/apierrors"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/store"
	"github.com/hashicorp/raft"
)

// The encoding in which a leader returns the outcome of a command to another replica:
//
//	format byte | kind byte | fields in order
//
// Integers and lengths are varints. A policy's document is left out: the other replica has it.
const (
	outcomeFormat = 1

	outcomeWrite = 1 // revision, stamp, an effect for each remaining byte
	// revision, stamp, whether it changed, version, time of the put, its revision, ETag.
	outcomePolicy = 2
	// count and codes of the known errors in it, count and fields of the faults in it, its message.
	outcomeError = 3
)

// peerErrors are the errors that only replicas send each other. consentv1.ErrorReason has the other
// numbers, and reserves these. A number is never used again for another error: replicas of several
// versions talk to each other.
var peerErrors = map[uint64]error{
	10: store.ErrTooManyTenants,
	11: store.ErrRequestID,
	13: store.ErrSnapshot,
	14: store.ErrPseudonymKey,

	32: ErrNotLeading,
	33: ErrClock,
	35: raft.ErrLeadershipLost,
	36: raft.ErrLeadershipTransferInProgress,
}

// firstReasonCode is the first number of the errors that only give a reason. Those before it say
// whether the command was executed, and so does consent.ErrLongHistory.
const firstReasonCode = 32

// errorByCode returns the error with a number, or nil for one of a later version.
func errorByCode(number uint64) error {
	if err := peerErrors[number]; err != nil {
		return err
	}
	known := apierrors.For(consentv1.ErrorReason(number))
	if known == nil || uint64(known.Reason) != number { // the enum has 32 bits
		return nil
	}
	return known.Err
}

func encodeOutcome(result store.Result, err error) []byte {
	text := []byte{outcomeFormat}
	if err != nil {
		var codes []uint64 // of the errors that it wraps
		for _, known := range apierrors.Table {
			if known.Err != nil && errors.Is(err, known.Err) {
				codes = append(codes, uint64(known.Reason))
			}
		}
		for number, sentinel := range peerErrors {
			if errors.Is(err, sentinel) {
				codes = append(codes, number)
			}
		}
		slices.Sort(codes)
		codes = slices.Compact(codes)
		text = binary.AppendUvarint(append(text, outcomeError), uint64(len(codes)))
		for _, code := range codes {
			text = binary.AppendUvarint(text, code)
		}
		var policy *consent.PolicyError
		if !errors.As(err, &policy) {
			policy = &consent.PolicyError{}
		}
		text = binary.AppendUvarint(text, uint64(len(policy.Faults)))
		for _, f := range policy.Faults {
			text = binary.AppendUvarint(text, uint64(f.Line))
			text = binary.AppendUvarint(text, uint64(f.Column))
			text = appendText(appendText(text, f.Path), f.Message)
		}
		return append(text, err.Error()...)
	}
	if result.Policy == nil {
		text = appendRevision(append(text, outcomeWrite), result.Revision)
		text = binary.AppendUvarint(text, uint64(result.Stamp))
		for _, effect := range result.Effects {
			text = append(text, byte(effect))
		}
		return text
	}
	p := result.Policy
	text = appendRevision(append(text, outcomePolicy), result.Revision)
	text = binary.AppendUvarint(text, uint64(result.Stamp))
	changed := byte(0)
	if result.PolicyChanged {
		changed = 1
	}
	text = append(text, changed)
	text = binary.AppendUvarint(text, uint64(p.Version))
	text = binary.AppendUvarint(text, uint64(p.PutAt))
	text = appendRevision(text, p.Revision)
	return append(text, p.ETag...)
}

func appendRevision(dst []byte, r consent.Revision) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(dst, r.Epoch), r.Index)
}

func appendText(dst []byte, text string) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(text))), text...)
}

// decodeOutcome decodes the leader's response to a command. A response that can't be decoded, or an
// error that this version doesn't know, becomes consent.ErrOutcomeUnknown: the command did reach
// the leader.
func decodeOutcome(text []byte, command *store.Command) (store.Result, error) {
	in := outcomeReader{codec.Reader{Rest: text}}
	if format := in.Byte(); format != outcomeFormat {
		return store.Result{}, outcomeUnknown(fmt.Errorf("the leader's answer has format %d, and "+
			"this version knows %d", format, outcomeFormat))
	}
	var result store.Result
	var remoteErr error
	switch kind := in.Byte(); kind {
	case outcomeWrite:
		result.Revision, result.Stamp = in.revision(), consent.Time(in.Uvarint())
		for _, effect := range in.Rest {
			result.Effects = append(result.Effects, consent.Effect(effect))
		}
	case outcomePolicy:
		result.Revision, result.Stamp = in.revision(), consent.Time(in.Uvarint())
		result.PolicyChanged = in.Uvarint() != 0
		result.Policy = &consent.PolicyVersion{
			Version: int64(in.Uvarint()), PutAt: consent.Time(in.Uvarint()),
			Revision: in.revision(),
		}
		result.Policy.ETag = string(in.Rest)
		if command.Policy != nil {
			result.Policy.Document = command.Policy.Document
		}
	case outcomeError:
		remoteErr = in.error()
	default:
		return store.Result{}, outcomeUnknown(fmt.Errorf("the leader's answer is of kind %d, "+
			"which this version doesn't know", kind))
	}
	if in.Short || remoteErr == nil && (command.Policy != nil) != (result.Policy != nil) {
		err := errors.New("the leader's answer isn't one to what it was asked")
		return store.Result{}, outcomeUnknown(err)
	}
	if remoteErr != nil {
		return store.Result{}, remoteErr
	}
	return result, nil
}

// outcomeReader reads an outcome. After the first missing field, all are zero and Short is true.
type outcomeReader struct{ codec.Reader }

func (in *outcomeReader) revision() consent.Revision {
	return consent.Revision{Epoch: in.Uvarint(), Index: in.Uvarint()}
}

// error reads the error of a command. If no known error in it determines whether the command was
// executed, the outcome is unknown.
func (in *outcomeReader) error() error {
	var known []error
	decisive := false
	for count := in.Uvarint(); count > 0 && !in.Short; count-- {
		code := in.Uvarint()
		if err := errorByCode(code); err != nil {
			known = append(known, err)
			decisive = decisive || code < firstReasonCode || errors.Is(err, consent.ErrLongHistory)
		}
	}
	var faults []consent.Fault
	for count := in.Uvarint(); count > 0 && !in.Short; count-- {
		line, column := in.Uvarint(), in.Uvarint()
		faults = append(faults, consent.Fault{
			Line: int(line), Column: int(column), Path: in.Text(), Message: in.Text(),
		})
	}
	if faults != nil {
		known, decisive = append(known, &consent.PolicyError{Faults: faults}), true
	}
	err := apierrors.WithText(errors.Join(known...), string(in.Rest))
	if !decisive {
		return outcomeUnknown(err)
	}
	return err
}
