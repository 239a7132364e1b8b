package gateway

import (
	"encoding/base64"
	"errors"
	"net/http"
	"slices"
	"strconv"

	"github.com/consentd/consentd/internal/apierrors"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/checkjson"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
)

// httpError returns an error of the HTTP API that no gRPC call has.
func httpError(reason consentv1.ErrorReason, message string) error {
	return rpcerror.NewStatus(reason, message).Err()
}

// The errors of the HTTP API. docs/errors.md lists them. None quotes the URL, which may have an id.
var (
	errUnknownPath = httpError(consentv1.ErrorReason_UNKNOWN_PATH,
		"unknown path: GET /openapi.yaml lists all paths")
	errWrongMethod = httpError(consentv1.ErrorReason_WRONG_METHOD,
		"wrong method for this path: use the one in the header Allow")
	errNotJSON = httpError(consentv1.ErrorReason_NOT_JSON,
		"the request isn't declared as JSON: send the header Content-Type: application/json")
	errForeignHost = httpError(consentv1.ErrorReason_FOREIGN_SITE,
		"unknown name in the Host header: use an IP address, localhost or a name in the TLS "+
			"certificate, or start the server with --http-allow-origin http://NAME:PORT")
	errForeignOrigin = httpError(consentv1.ErrorReason_FOREIGN_SITE,
		"the request comes from a page of another site: start the server with "+
			"--http-allow-origin for the site if its pages may use it")
	errBodyTooLarge = httpError(consentv1.ErrorReason_MESSAGE_TOO_LARGE,
		"the request, or a line of a stream, is over 16 MiB: send several")
	errSlowBody = httpError(consentv1.ErrorReason_DEADLINE_EXCEEDED,
		"the request didn't arrive within a minute: send less at a time")
	errCutBody = httpError(consentv1.ErrorReason_CANCELLED,
		"the request is incomplete: send it again")
	errPlainToken = httpError(consentv1.ErrorReason_UNAUTHENTICATED,
		"the token came without TLS, so others may have read it: use https, and replace the "+
			"token with 'consentd caller rotate'")
)

// writeError replies with an error as google.rpc.Status.
func writeError(w http.ResponseWriter, err error) {
	s := rpcerror.Status(err)
	code := httpStatus(err)
	text, err := checkjson.Options.Marshal(withKnownDetails(s).Proto())
	if err != nil {
		code = http.StatusInternalServerError
		text = nil
	}
	text = append(text, '\n')

	header := w.Header()
	header.Set("Content-Type", jsonType)
	isOverloaded := rpcerror.Reason(s) == consentv1.ErrorReason_OVERLOADED.String()
	if s.Code() == codes.Unavailable || isOverloaded {
		header.Set("Retry-After", "1")
	}
	if code == http.StatusUnauthorized {
		header.Set("Www-Authenticate", "Bearer")
	}

	// By the length, a client sees the end of the reply while its stream's request goes on.
	header.Set("Content-Length", strconv.Itoa(len(text)))
	w.WriteHeader(code)
	_, _ = w.Write(text) // fails only if the client is gone
}

// httpStatus returns the status of HTTP for the reason of an error.
func httpStatus(err error) int {
	// These two errors share their reasons with errors that aren't the client's fault.
	switch {
	case errors.Is(err, errSlowBody):
		return http.StatusRequestTimeout
	case errors.Is(err, errCutBody):
		return http.StatusBadRequest
	}

	s := rpcerror.Status(err)
	if known := apierrors.Named(rpcerror.Reason(s)); known != nil {
		return known.HTTP
	}

	// A newer replica behind a sidecar may send an unknown reason. An error with the same code
	// stands in.
	for i := range apierrors.Table {
		if known := &apierrors.Table[i]; codes.Code(known.Code) == s.Code() {
			return known.HTTP
		}
	}
	return http.StatusInternalServerError
}

// withKnownDetails removes the details whose type this version doesn't know. A newer replica behind
// a sidecar may send them, and they have no JSON.
func withKnownDetails(s *status.Status) *status.Status {
	short := s.Proto()
	short.Details = slices.DeleteFunc(short.GetDetails(), func(detail *anypb.Any) bool {
		_, err := detail.UnmarshalNew()
		return err != nil
	})
	return status.FromProto(short)
}

// refuseGRPC sets the headers of a gRPC reply. A client can't read JSON, and would report that
// instead of the cause. By its code, a client with several addresses prefers the others.
func refuseGRPC(header http.Header) {
	const text = "this address has the HTTP API, not gRPC: use the one of --listen, not of " +
		"--http-listen"
	reply := rpcerror.NewStatus(consentv1.ErrorReason_UNIMPLEMENTED, text).Proto()
	reply.Code = int32(codes.FailedPrecondition)

	header.Set("Content-Type", "application/grpc")
	header.Set("Grpc-Status", strconv.Itoa(int(reply.GetCode())))
	header.Set("Grpc-Message", reply.GetMessage())
	if details, err := proto.Marshal(reply); err == nil {
		header.Set("Grpc-Status-Details-Bin", base64.RawStdEncoding.EncodeToString(details))
	}
}
