package server

import (
	"compress/gzip"
	"compress/zlib"
	"io"
	"net/http"
	"strings"
	"testing"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc/codes"
)

const plainCheck = `{"subject": "c-1", "permissions": ["crm_storage"]}`

func compressed[W io.WriteCloser](t *testing.T, newWriter func(io.Writer) W) string {
	t.Helper()
	var body strings.Builder
	w := newWriter(&body)
	must[int](t)(io.WriteString(w, plainCheck))
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return body.String()
}

func TestErrorNamesCompression(t *testing.T) {
	r := newHTTPRig(t)
	tests := []struct{ name, header, body, want string }{
		{"gzip", "gzip", compressed(t, gzip.NewWriter), "gzip"},
		{"gzip without the header", "", compressed(t, gzip.NewWriter), "gzip"},
		{"deflate", "Deflate", compressed(t, zlib.NewWriter), "deflate"},
		{"brotli", "br", "\x8b\x00\x80{}\x03", "br"},
	}
	for _, method := range []string{
		consentv1.PermissionService_Check_FullMethodName,
		consentv1.PermissionService_CheckSegment_FullMethodName,
		consentv1.RecordService_ImportEvents_FullMethodName,
	} {
		for _, test := range tests {
			t.Run(test.name+method, func(t *testing.T) {
				request := r.request(t, http.MethodPost, pathOf(method), test.body)
				request.Header.Set("Content-Encoding", test.header)
				reply, body := r.do(t, request)

				s := wantHTTPError(t, reply, body, http.StatusUnsupportedMediaType,
					codes.InvalidArgument, "NOT_JSON")
				if !strings.Contains(s.Message(), "compressed with "+test.want+",") {
					t.Errorf("error message = %q, want it to mention %s compression",
						s.Message(), test.want)
				}
			})
		}
	}
}

func TestPlainBodyWithContentEncoding(t *testing.T) {
	r := newHTTPRig(t)
	for body, want := range map[string]int{
		plainCheck: http.StatusOK, `{"subject": 1}`: http.StatusBadRequest,
	} {
		request := r.request(t, http.MethodPost, "/v1/check", body)
		request.Header.Set("Content-Encoding", "gzip")
		if reply, text := r.do(t, request); reply.StatusCode != want {
			t.Errorf("POST /v1/check with body %s = %s %s, want status %d",
				body, reply.Status, text, want)
		}
	}
}
