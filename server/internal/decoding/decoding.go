// Package decoding bounds the memory and the CPU time that decoding a request may take. It is the
// only stage before authentication that reads a request.
//
// An empty list element takes two bytes on the wire, and up to a hundred times as much once
// decoded. So the lists of a request over 64 KiB are counted before it is decoded. A list far above
// its limit fails the call. A list slightly above it is left to the handler, which may reject one
// check or row and still answer the others. Trade-off: a second pass over large requests.
//
// Large batches, segments and imports are bulk work, so their decoding has lower priority than
// checks.
package decoding

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"

	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/lib/pacer"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/convert"
	"github.com/consentd/consentd/server/internal/listlimit"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"github.com/consentd/consentd/server/transport"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

// maxUncountedBytes is the largest request that is decoded without counting its lists first. Every
// valid gRPC check fits, and a request this small decodes to no more memory than a valid batch.
const maxUncountedBytes = convert.MaxCheckBytes

// Options configure a Limiter. All fields are required.
type Options struct {
	// LimitOf returns the length limit for a repeated field in a method's requests.
	LimitOf func(method string, list protoreflect.FieldDescriptor) listlimit.Limit
	Pacer   *pacer.Pacer
	Counter RejectionCounter
}

// RejectionCounter counts undecodable requests, which never reach an interceptor.
type RejectionCounter interface {
	Rejected(ctx context.Context, method string, err error)
}

// Limiter limits the decoding of one server's requests. It is safe for concurrent use.
type Limiter struct {
	options Options
	schemas sync.Map // maps a full method name to its *listlimit.Schema
}

// NewLimiter returns a Limiter. The gRPC server must use its Codec, wrap all services with
// LimitMethods, and wrap the stream interceptor with LimitStreams.
func NewLimiter(o Options) *Limiter { return &Limiter{options: o} }

// CheckJSON returns an error if a JSON request is too large to decode.
func (l *Limiter) CheckJSON(method string, request []byte) error {
	return l.check(method, request, (*listlimit.Schema).CountJSON)
}

// IsRefusal reports whether err means that a request was rejected before decoding.
func IsRefusal(err error) bool {
	_, isRefused := errors.AsType[*refusedRequestError](err)
	return isRefused
}

// refusedRequestError is returned for a request that was rejected before decoding.
type refusedRequestError struct{ error }

func (e *refusedRequestError) Unwrap() error { return e.error }

// countFunc is listlimit.Schema.CountBinary or CountJSON.
type countFunc func(*listlimit.Schema, []byte) listlimit.Result

// check returns a *refusedRequestError if a request is too large to decode.
func (l *Limiter) check(method string, request []byte, count countFunc) error {
	if len(request) <= maxUncountedBytes {
		return nil
	}

	schema, err := l.schemaOf(method)
	if err != nil {
		return err
	}
	counted := count(schema, request)

	maxBytes, tooLarge := transport.MaxMessageBytes, rpcerror.Public(apierrors.ErrTooLarge)
	if method == consentv1.PermissionService_Check_FullMethodName {
		maxBytes, tooLarge = convert.MaxCheckBytes, rpcerror.ErrCheckTooLarge
	}

	// If the request is also oversized, prefer MESSAGE_TOO_LARGE, which makes clients split it.
	longList := counted.Violation
	sizeFits := counted.MinSize <= maxBytes
	switch {
	case longList == nil && sizeFits:
		return nil
	case longList == nil:
		return &refusedRequestError{tooLarge}
	case sizeFits:
		return &refusedRequestError{rpcerror.Invalid(longList.Field, "%s", longList.Mistake)}
	default:
		text := longList.Field + ": " + longList.Mistake
		return &refusedRequestError{rpcerror.WithText(apierrors.ErrTooLarge, text)}
	}
}

// schemaOf returns the schema of a method's requests.
func (l *Limiter) schemaOf(method string) (*listlimit.Schema, error) {
	if known, ok := l.schemas.Load(method); ok {
		return known.(*listlimit.Schema), nil //nolint:errcheck // the only type in the map
	}

	name := strings.ReplaceAll(strings.TrimPrefix(method, "/"), "/", ".")
	found, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(name))
	if err != nil {
		return nil, fmt.Errorf("describing %s: %w", method, err)
	}
	request := found.(protoreflect.MethodDescriptor).Input() //nolint:errcheck // always a method
	schema, err := listlimit.New(request, func(list protoreflect.FieldDescriptor) listlimit.Limit {
		return l.options.LimitOf(method, list)
	})
	if err != nil {
		return nil, err
	}

	l.schemas.Store(method, schema)
	return schema, nil
}
