package gateway

import (
	"cmp"
	"context"
	"math"
	"mime"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/consentd/consentd/server/internal/checkjson"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"github.com/consentd/consentd/server/transport"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// isDeclaredAsJSON reports whether the request has a JSON content type that the method accepts.
// Requiring one prevents cross-site form posts, because browsers send it only after a CORS
// preflight.
func isDeclaredAsJSON(r *http.Request, method transport.Method) bool {
	contentType := r.Header.Get("Content-Type")
	if contentType == jsonType {
		// Fast path: skip parsing on an exact match.
		return true
	}

	mediaType, _, err := mime.ParseMediaType(contentType)
	if err != nil {
		return false
	}
	return mediaType == jsonType || (method.ClientStreams && mediaType == linesType)
}

// WithPeer adds a connection's peer to the context of its requests, as gRPC does.
func WithPeer(ctx context.Context, conn net.Conn) context.Context {
	ctx = transport.WithSocket(ctx, conn)
	return peer.NewContext(ctx, &peer.Peer{Addr: conn.RemoteAddr(), LocalAddr: conn.LocalAddr()})
}

// callContext builds a gRPC handler context for r, with peer info, incoming metadata and the
// Grpc-Timeout deadline.
func (g *Gateway) callContext(r *http.Request) (context.Context, context.CancelFunc, error) {
	timeout, err := parseTimeout(r.Header.Get("Grpc-Timeout"))
	if err != nil {
		return nil, nil, err
	}
	md, err := g.callMetadata(r)
	if err != nil {
		return nil, nil, err
	}

	ctx := metadata.NewIncomingContext(r.Context(), md)
	if from, ok := peer.FromContext(ctx); ok && r.TLS != nil {
		ctx = peer.NewContext(ctx, &peer.Peer{
			Addr:      from.Addr,
			LocalAddr: from.LocalAddr,
			AuthInfo:  g.identity.AuthInfo(r.TLS),
		})
	}

	if timeout == 0 {
		ctx, cancel := context.WithCancel(ctx)
		return ctx, cancel, nil
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	return ctx, cancel, nil
}

// timeoutUnits are the units of the header Grpc-Timeout.
var timeoutUnits = map[byte]time.Duration{
	'H': time.Hour,
	'M': time.Minute,
	'S': time.Second,
	'm': time.Millisecond,
	'u': time.Microsecond,
	'n': time.Nanosecond,
}

// parseTimeout reads the header Grpc-Timeout. The result is 0 for a call without a deadline.
func parseTimeout(header string) (time.Duration, error) {
	const maxDigits = 8 // as in gRPC

	if header == "" {
		return 0, nil
	}

	digits := header[:len(header)-1]
	unit, isUnit := timeoutUnits[header[len(header)-1]]
	number, err := strconv.ParseUint(digits, 10, 64)
	if !isUnit || err != nil || len(digits) > maxDigits {
		return 0, rpcerror.Invalid("Grpc-Timeout",
			"invalid header: use a number and a unit, such as 500m for half a second, or 10S")
	}

	// Treat a timeout that overflows time.Duration as no timeout.
	if number > uint64(math.MaxInt64/unit) {
		return 0, nil
	}
	return time.Duration(number) * unit, nil
}

// callMetadata converts the request's credential and tracing headers to gRPC metadata. All other
// headers are ignored.
func (g *Gateway) callMetadata(r *http.Request) (metadata.MD, error) {
	isUnprintable := func(c rune) bool { return c < ' ' || c > '~' }

	md := metadata.MD{}
	for _, header := range []string{"Authorization", "Traceparent"} {
		values := r.Header[header]
		if strings.ContainsFunc(strings.Join(values, ""), isUnprintable) {
			return nil, rpcerror.Invalid(header,
				"the header has non-printable or non-ASCII characters")
		}
		md.Set(header, values...)
	}

	if len(md["authorization"]) > 0 && !g.isPrivate(r) {
		return nil, errPlainToken
	}
	return md, nil
}

// isPrivate reports whether a request was safe from eavesdropping: it came over TLS, or from this
// machine.
func (g *Gateway) isPrivate(r *http.Request) bool {
	if r.TLS != nil {
		return true
	}
	from, ok := peer.FromContext(r.Context())
	return ok && g.identity.IsLocal(from.Addr)
}

// readQuery returns the message of a GET request as JSON, from the parameters in the URL. It
// returns nil for other requests, and refuses parameters that would be ignored.
func readQuery(r *http.Request, input protoreflect.MessageType) ([]byte, error) {
	if r.Method != http.MethodGet {
		if r.URL.RawQuery != "" {
			return nil, rpcerror.Invalid("URL", "parameters are not allowed in the URL, "+
				"because proxies log them: send them in the body")
		}
		return nil, nil
	}

	parameters, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return nil, rpcerror.Invalid("URL",
			"invalid parameters: expected a query such as ?tenant=shop&version=3")
	}

	request := input.New()
	for name, values := range parameters {
		if err := setField(request, name, values); err != nil {
			return nil, err
		}
	}
	return checkjson.Options.Marshal(request.Interface())
}

// setField sets a request field from a query parameter.
func setField(request protoreflect.Message, name string, values []string) error {
	fields := request.Descriptor().Fields()
	field := cmp.Or(fields.ByTextName(name), fields.ByJSONName(name))
	if field == nil {
		names := make([]string, fields.Len())
		for i := range names {
			names[i] = string(fields.Get(i).Name())
		}
		return rpcerror.Invalid("URL", "unknown parameter (supported: %s)",
			cmp.Or(strings.Join(names, ", "), "none"))
	}

	// The field is already set if the query uses both spellings, such as page_size and pageSize.
	isRepeated := len(values) != 1 || request.Has(field)
	value := parseValue(field.Kind(), values[0])
	if isRepeated || !value.IsValid() {
		return rpcerror.Invalid(string(field.Name()),
			"must appear exactly once in the URL, with a value of type %s", field.Kind())
	}

	request.Set(field, value)
	return nil
}

// parseValue parses a URL parameter, and returns an invalid Value if that fails. It supports only
// the kinds that occur in GET requests.
func parseValue(kind protoreflect.Kind, text string) protoreflect.Value {
	switch kind {
	case protoreflect.StringKind:
		if utf8.ValidString(text) {
			return protoreflect.ValueOfString(text)
		}
	case protoreflect.Int32Kind:
		if number, err := strconv.ParseInt(text, 10, 32); err == nil {
			return protoreflect.ValueOfInt32(int32(number))
		}
	case protoreflect.Int64Kind:
		if number, err := strconv.ParseInt(text, 10, 64); err == nil {
			return protoreflect.ValueOfInt64(number)
		}
	case protoreflect.Uint64Kind:
		if number, err := strconv.ParseUint(text, 10, 64); err == nil {
			return protoreflect.ValueOfUint64(number)
		}
	}
	return protoreflect.Value{}
}
