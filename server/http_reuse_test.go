package server

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
)

const segmentLine = `{"segment": {"permission": "crm_storage", "form": "SEGMENT_FORM_ALLOWED"}}` +
	"\n"

// idsLine returns a segment request line with count ids and no trailing newline. Each id is a
// number formatted with format.
func idsLine(format string, count int) string {
	ids := make([]string, count)
	for i := range ids {
		ids[i] = fmt.Sprintf(format, i+1)
	}
	return `{"subjects": {"ids": ["` + strings.Join(ids, `", "`) + `"]}}`
}

// httpConn is a single HTTP/1.1 connection. Unlike http.Client, it never reconnects.
type httpConn struct {
	t       *testing.T
	conn    net.Conn
	replies *bufio.Reader
}

func (r *httpRig) connect(t *testing.T) *httpConn {
	t.Helper()
	conn := must[net.Conn](t)(net.Dial("tcp", strings.TrimPrefix(r.url, "http://")))
	t.Cleanup(func() { _ = conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(time.Minute))
	return &httpConn{t: t, conn: conn, replies: bufio.NewReader(conn)}
}

// requestHead returns the request line and headers of a POST. Each extra header must end in CRLF.
func requestHead(path string, length int, headers string) string {
	return fmt.Sprintf("POST %s HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n"+
		"Content-Length: %d\r\n%s\r\n", path, length, headers)
}

func (c *httpConn) send(text string) {
	c.t.Helper()
	must[int](c.t)(io.WriteString(c.conn, text))
}

// receive returns the body of the next response, and whether the response has "Connection: close".
func (c *httpConn) receive() (body string, closes bool) {
	c.t.Helper()
	reply, err := http.ReadResponse(c.replies, nil)
	if err != nil {
		c.t.Fatal(err)
	}
	defer reply.Body.Close()
	return string(must[[]byte](c.t)(io.ReadAll(reply.Body))), reply.Close
}

// wantUsable checks that the connection can be reused for another check request.
func (c *httpConn) wantUsable() {
	c.t.Helper()
	c.send(requestHead("/v1/check", len(question), "") + question)
	if body, _ := c.receive(); !strings.HasPrefix(body, `{"results":[`) {
		c.t.Errorf("response on the reused connection = %s, want check results", body)
	}
}

// TestListKeepsItsConnection checks that a connection is reusable after a segment request with all
// ids on one line, as the client libraries send it.
func TestListKeepsItsConnection(t *testing.T) {
	r := newHTTPRig(t)
	for _, tt := range []struct {
		name, format, end string
		count             int
	}{
		{"one id", "user-%d", "", 1},
		{"a final line break", "user-%d", "\n", 100},
		{"UUIDs", "%08d-9c1e-4b7a-8f3d-5a6b7c8d9e0f", "", 5000},
		{"e-mail addresses", "anna-maria.von-lichtenstein-%d@mail.example.com", "\n", 5000},
		{"hashes", "9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15%08d", "", 5000},
		{"the longest ids", strings.Repeat("ab", 124) + "%08d", "", 5000},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := r.connect(t)
			text := segmentLine + idsLine(tt.format, tt.count) + tt.end
			c.send(requestHead("/v1/segments", len(text), "") + text)

			body, closes := c.receive()
			results, end := streamLines(t, body)
			if closes || len(results) != 1 || end == nil || end.GetCode() != int32(codes.OK) {
				t.Fatalf("got Connection: close = %t and body %.200s, want false and one result "+
					"with status OK", closes, body)
			}
			c.wantUsable()
		})
	}
}

// TestFailedListKeepsItsConnection checks that a connection is reusable after a failed request
// whose body was fully read, even if the handler didn't consume every line.
func TestFailedListKeepsItsConnection(t *testing.T) {
	r := newHTTPRig(t)
	ids := idsLine("user-%d", 3) + "\n"
	for _, tt := range []struct{ name, text, want string }{
		{"an unknown permission", `{"segment": {"permission": "a"}}` + "\n" + ids, "UNKNOWN_PERM"},
		{"a faulty line", segmentLine + ids + "{\n" + ids, "line 3"},
		{"gzip", "\x1f\x8b\x08\n\x00\nGET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n", "gzip"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := r.connect(t)
			c.send(requestHead("/v1/segments", len(tt.text), "") + tt.text)

			if body, closes := c.receive(); closes || !strings.Contains(body, tt.want) {
				t.Fatalf("got Connection: close = %t and body %s, want false and a body "+
					"containing %q", closes, body, tt.want)
			}
			c.wantUsable()
		})
	}
}

// TestUnreadRequestEndsItsConnection checks that body bytes that arrive after the response are
// never parsed as the next request.
func TestUnreadRequestEndsItsConnection(t *testing.T) {
	r := newHTTPRig(t)
	rest := requestHead("/v1/check", len(question), "") + question
	for _, tt := range []struct{ name, headers, start, want string }{
		{"a faulty line", "", segmentLine + "{\n", "line 2"},
		{"a fault after a result", "", segmentLine + idsLine("user-%d", 3) + "\n{\n", "line 3"},
		{"gzip", "Content-Encoding: gzip\r\n", "\x1f\x8b\x08\n", "gzip"},
		{"a deadline", "Grpc-Timeout: 10m\r\n", segmentLine, "DEADLINE_EXCEEDED"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := r.connect(t)
			c.send(requestHead("/v1/segments", len(tt.start)+len(rest), tt.headers) + tt.start)
			must[[]byte](t)(c.replies.Peek(1))
			c.send(rest)

			if body, closes := c.receive(); !closes || !strings.Contains(body, tt.want) {
				t.Fatalf("got Connection: close = %t and body %s, want true and a body "+
					"containing %q", closes, body, tt.want)
			}
			if more, _ := io.ReadAll(c.replies); len(more) > 0 {
				t.Errorf("data after the response = %q, want EOF", more)
			}
		})
	}
}

// TestListOfKnownLengthIsAStream checks that results are streamed before the request body is
// complete, even with a Content-Length.
func TestListOfKnownLengthIsAStream(t *testing.T) {
	c := newHTTPRig(t).connect(t)
	ids := idsLine("user-%d", 3) + "\n"
	c.send(requestHead("/v1/segments", len(segmentLine)+2*len(ids), "") + segmentLine + ids)
	must[[]byte](t)(c.replies.Peek(1))
	c.send(ids)

	body, _ := c.receive()
	if results, end := streamLines(t, body); len(results) != 2 || end == nil || end.GetCode() != 0 {
		t.Errorf("response body = %s, want 2 results and status OK", body)
	}
}

// TestShortListIsOnePacket checks that a short response is sent in a single write, because each
// extra write wakes the client. Content-Length is set only if the response wasn't flushed early.
func TestShortListIsOnePacket(t *testing.T) {
	r := newHTTPRig(t)
	text := segmentLine + idsLine("user-%d", 100)
	reply, body := r.do(t, r.request(t, http.MethodPost, "/v1/segments", text))
	if reply.StatusCode != http.StatusOK || reply.Header.Get("Content-Length") == "" {
		t.Errorf("POST /v1/segments = %s %v %s, want 200 with Content-Length",
			reply.Status, reply.Header, body)
	}
}
