package proposal

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/consentd/consentd/cluster/internal/clock"
	"github.com/consentd/consentd/cluster/internal/election"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/lib/codec"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/store"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/hashicorp/raft"
)

// A command has one of four outcomes: applied, rejected, definitely not written ([NotWritten]), or
// unknown ([OutcomeUnknown]). Any uncertainty, such as an undecodable response, is reported as
// unknown.

// NotWritten wraps cause as consent.ErrNotWritten: the command definitely didn't reach the log.
func NotWritten(cause error) error { return fmt.Errorf("%w (%w)", consent.ErrNotWritten, cause) }

// OutcomeUnknown wraps cause as consent.ErrOutcomeUnknown: the command may have been applied, or
// may be applied later.
func OutcomeUnknown(cause error) error {
	return fmt.Errorf("%w (%w)", consent.ErrOutcomeUnknown, cause)
}

// The leader encodes a forwarded command's outcome as:
//
//	format byte | kind byte | fields in order
//
// Integers and lengths are varints. The policy document is omitted, because the forwarding replica
// already has it.
const (
	outcomeFormat = 1

	// outcomeWrite contains the revision and the timestamp, followed by one byte per effect.
	outcomeWrite = 1
	// outcomePolicy contains the revision, the timestamp and a changed flag, followed by the
	// policy's Version, PutAt, Revision and ETag.
	outcomePolicy = 2
	// outcomeError contains a length-prefixed list of error codes, a length-prefixed list of policy
	// validation errors, and the error message.
	outcomeError = 3
)

// peerErrors maps codes to the errors used only between replicas. consentv1.ErrorReason reserves
// these codes and defines the rest. Codes are never reused, because a cluster may mix versions.
var peerErrors = map[uint64]error{
	10: store.ErrTooManyTenants,
	11: store.ErrRequestID,
	13: store.ErrSnapshot,
	14: store.ErrPseudonymKey,

	32: election.ErrNotLeading,
	33: clock.ErrWrong,
	35: raft.ErrLeadershipLost,
	36: raft.ErrLeadershipTransferInProgress,
}

// firstReasonCode divides the error codes. Lower codes determine whether the command was executed.
// Codes from here on only describe the cause, except for consent.ErrLongHistory.
const firstReasonCode = 32

// errorByCode returns the error for code, or nil if this version doesn't recognize the code.
func errorByCode(code uint64) error {
	if err := peerErrors[code]; err != nil {
		return err
	}

	// Compare the code again after the lookup, because converting to the 32-bit enum may truncate
	// it.
	known := apierrors.For(consentv1.ErrorReason(code))
	if known == nil || uint64(known.Reason) != code {
		return nil
	}
	return known.Err
}

// errorCodes returns the codes of all known errors that an error wraps, in ascending order.
func errorCodes(err error) []uint64 {
	var codes []uint64
	for _, known := range apierrors.Table {
		if known.Err != nil && errors.Is(err, known.Err) {
			codes = append(codes, uint64(known.Reason))
		}
	}
	for code, sentinel := range peerErrors {
		if errors.Is(err, sentinel) {
			codes = append(codes, code)
		}
	}

	slices.Sort(codes)
	return slices.Compact(codes)
}

// EncodeOutcome encodes the error of a command, or its result if err is nil.
func EncodeOutcome(result store.Result, err error) []byte {
	dst := []byte{outcomeFormat}
	switch {
	case err != nil:
		return appendErrorOutcome(append(dst, outcomeError), err)
	case result.Policy != nil:
		return appendPolicyOutcome(append(dst, outcomePolicy), &result)
	default:
		return appendWriteOutcome(append(dst, outcomeWrite), &result)
	}
}

func appendWriteOutcome(dst []byte, result *store.Result) []byte {
	dst = appendRevision(dst, result.Revision)
	dst = binary.AppendUvarint(dst, uint64(result.Stamp))
	for _, effect := range result.Effects {
		dst = append(dst, byte(effect))
	}
	return dst
}

func appendPolicyOutcome(dst []byte, result *store.Result) []byte {
	dst = appendRevision(dst, result.Revision)
	dst = binary.AppendUvarint(dst, uint64(result.Stamp))

	changed := byte(0)
	if result.PolicyChanged {
		changed = 1
	}
	dst = append(dst, changed)

	pol := result.Policy
	dst = binary.AppendUvarint(dst, uint64(pol.Version))
	dst = binary.AppendUvarint(dst, uint64(pol.PutAt))
	dst = appendRevision(dst, pol.Revision)
	return append(dst, pol.ETag...)
}

func appendErrorOutcome(dst []byte, err error) []byte {
	codes := errorCodes(err)
	dst = binary.AppendUvarint(dst, uint64(len(codes)))
	for _, code := range codes {
		dst = binary.AppendUvarint(dst, code)
	}

	var faults []policy.Fault
	var policyErr *policy.Error
	if errors.As(err, &policyErr) {
		faults = policyErr.Faults
	}
	dst = binary.AppendUvarint(dst, uint64(len(faults)))
	for _, fault := range faults {
		dst = binary.AppendUvarint(dst, uint64(fault.Line))
		dst = binary.AppendUvarint(dst, uint64(fault.Column))
		dst = appendText(dst, fault.Path)
		dst = appendText(dst, fault.Message)
	}

	return append(dst, err.Error()...)
}

func appendRevision(dst []byte, r consent.Revision) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(dst, r.Epoch), r.Index)
}

func appendText(dst []byte, text string) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(text))), text...)
}

// DecodeOutcome decodes the leader's response to a command. A response that can't be decoded, or an
// error that this version doesn't know, becomes consent.ErrOutcomeUnknown: the command did reach
// the leader.
func DecodeOutcome(encoded []byte, command *store.Command) (store.Result, error) {
	reader := outcomeReader{codec.Reader{Rest: encoded}}
	if format := reader.Byte(); format != outcomeFormat {
		return store.Result{}, OutcomeUnknown(fmt.Errorf("unsupported format %d in the leader's "+
			"response (expected %d)", format, outcomeFormat))
	}

	var result store.Result
	var remoteErr error
	switch kind := reader.Byte(); kind {
	case outcomeWrite:
		result = reader.writeResult()
	case outcomePolicy:
		result = reader.policyResult()
	case outcomeError:
		remoteErr = reader.error()
	default:
		return store.Result{}, OutcomeUnknown(
			fmt.Errorf("unknown kind %d in the leader's response", kind))
	}

	isPolicy := command.Policy != nil
	switch {
	case reader.Err != nil:
		return store.Result{}, OutcomeUnknown(errWrongOutcome)
	case remoteErr != nil:
		return store.Result{}, remoteErr
	case isPolicy != (result.Policy != nil):
		// The result type must match the command, because PutPolicy dereferences result.Policy.
		return store.Result{}, OutcomeUnknown(errWrongOutcome)
	}

	if isPolicy {
		result.Policy.Document = command.Policy.Document
	}
	return result, nil
}

// errWrongOutcome indicates a truncated outcome, or one that doesn't match the command type.
var errWrongOutcome = errors.New("the leader's response is truncated or doesn't match the command")

// outcomeReader decodes an outcome. After a missing field, Short is set and all reads return zero.
type outcomeReader struct{ codec.Reader }

func (r *outcomeReader) revision() consent.Revision {
	return consent.Revision{Epoch: r.Uvarint(), Index: r.Uvarint()}
}

func (r *outcomeReader) writeResult() (result store.Result) {
	result.Revision = r.revision()
	result.Stamp = consent.Time(r.Uvarint())
	for _, effect := range r.Rest {
		result.Effects = append(result.Effects, event.Effect(effect))
	}
	return result
}

// policyResult decodes a policy command's result, which omits the policy document.
func (r *outcomeReader) policyResult() (result store.Result) {
	result.Revision = r.revision()
	result.Stamp = consent.Time(r.Uvarint())
	result.PolicyChanged = r.Uvarint() != 0

	result.Policy = new(backend.PolicyVersion)
	result.Policy.Version = int64(r.Uvarint())
	result.Policy.PutAt = consent.Time(r.Uvarint())
	result.Policy.Revision = r.revision()
	result.Policy.ETag = string(r.Rest)
	return result
}

// error decodes a command's error. The outcome is unknown unless a recognized error code determines
// whether the command was executed.
func (r *outcomeReader) error() error {
	var known []error
	isDecisive := false
	for count := r.Uvarint(); count > 0 && r.Err == nil; count-- {
		code := r.Uvarint()
		err := errorByCode(code)
		if err == nil {
			continue // skip unknown codes from newer versions
		}

		known = append(known, err)

		// consent.ErrLongHistory also means that the command was definitely rejected, although its
		// code lies outside the range for such errors.
		if code < firstReasonCode || errors.Is(err, consent.ErrLongHistory) {
			isDecisive = true
		}
	}

	// Policy validation errors mean that the command was definitely rejected.
	if faults := r.faults(); faults != nil {
		known = append(known, &policy.Error{Faults: faults})
		isDecisive = true
	}

	err := apierrors.WithText(errors.Join(known...), string(r.Rest))
	if !isDecisive {
		return OutcomeUnknown(err)
	}
	return err
}

func (r *outcomeReader) faults() []policy.Fault {
	var faults []policy.Fault
	for count := r.Uvarint(); count > 0 && r.Err == nil; count-- {
		var fault policy.Fault
		fault.Line = int(r.Uvarint())
		fault.Column = int(r.Uvarint())
		fault.Path = r.Text()
		fault.Message = r.Text()
		faults = append(faults, fault)
	}
	return faults
}
