package console

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"mime/multipart"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"pgregory.net/rapid"

	"github.com/consentd/consentd/internal/test/testrapid"
	"github.com/consentd/consentd/lists"
)

const uploadBoundary = "boundary"

func uploadBody(write func(*multipart.Writer)) []byte {
	var body bytes.Buffer
	parts := multipart.NewWriter(&body)
	parts.SetBoundary(uploadBoundary)
	write(parts)
	parts.Close()
	return body.Bytes()
}

func uploadOfFiles(files ...lists.MemoryFile) []byte {
	return uploadBody(func(parts *multipart.Writer) {
		for _, f := range files {
			part, _ := parts.CreateFormFile("file", f.Name)
			part.Write(f.Data)
		}
	})
}

func uploadRequest(body []byte, hasLength bool) *http.Request {
	r := httptest.NewRequest(http.MethodPost, "/lists", bytes.NewReader(body))
	r.Header.Set("Content-Type", "multipart/form-data; boundary="+uploadBoundary)
	if !hasLength {
		r.ContentLength = -1
	}
	return r
}

// TestUploadMemory isn't parallel, because it measures the heap of the process.
func TestUploadMemory(t *testing.T) {
	const limit = 16 << 20
	file := func(size int) lists.MemoryFile {
		return lists.MemoryFile{Name: "list.csv", Data: make([]byte, size)}
	}
	repeated := func(n int, write func(*multipart.Writer)) []byte {
		return uploadBody(func(parts *multipart.Writer) {
			for range n {
				write(parts)
			}
		})
	}
	long := strings.Repeat("x", maxForm)

	for _, tt := range []struct {
		name string
		body []byte
		want error
	}{
		{"a small file", uploadOfFiles(file(100)), nil},
		{"a file just above a buffer", uploadOfFiles(file(limit/uploadGrowth + 100)), nil},
		{"a file at the limit", uploadOfFiles(file(limit)), nil},
		{"a file above the limit", uploadOfFiles(file(limit + 1)), errListTooLarge},
		{"files above the limit", uploadOfFiles(file(limit/2), file(limit)), errListTooLarge},
		{"a cut file", uploadOfFiles(file(limit))[:limit/2], errListCut},
		{
			"many fields",
			repeated(20, func(w *multipart.Writer) { w.WriteField("notice", long) }),
			errTooManyFiles,
		},
		{
			"long names",
			repeated(20, func(w *multipart.Writer) { w.CreateFormFile("file", long) }),
			errTooManyFiles,
		},
	} {
		for _, hasLength := range []bool{true, false} {
			t.Run(fmt.Sprintf("%s, length known: %t", tt.name, hasLength), func(t *testing.T) {
				var before, after runtime.MemStats
				runtime.GC()
				runtime.ReadMemStats(&before)
				_, files, err := readUpload(uploadRequest(tt.body, hasLength), limit)
				runtime.GC()
				runtime.ReadMemStats(&after)
				runtime.KeepAlive(files)

				if !errors.Is(err, tt.want) {
					t.Errorf("readUpload() error = %v, want %v", err, tt.want)
				}
				if allocated := after.TotalAlloc - before.TotalAlloc; allocated > limit*5/4 {
					t.Errorf("readUpload() allocated %d bytes, want at most 5/4 of the limit %d",
						allocated, limit)
				}
				kept := int(after.HeapAlloc) - int(before.HeapAlloc)
				if kept > len(tt.body)+limit/8 {
					t.Errorf("readUpload() retained %d bytes for a %d-byte upload, want at most %d",
						kept, len(tt.body), len(tt.body)+limit/8)
				}
			})
		}
	}
}

func TestUploadedFilesAreUnchanged(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		var want []lists.MemoryFile
		total := 0
		for i, data := range rapid.SliceOf(rapid.SliceOf(rapid.Byte())).Draw(t, "files") {
			want = append(want, lists.MemoryFile{Name: fmt.Sprint(i), Data: data})
			total += len(data)
		}
		limit := rapid.IntRange(max(0, total-2), 2*total).Draw(t, "limit")
		hasLength := rapid.Bool().Draw(t, "has length")

		_, got, err := readUpload(uploadRequest(uploadOfFiles(want...), hasLength), limit)
		if total > limit {
			if !errors.Is(err, errListTooLarge) {
				t.Fatalf("readUpload(%d bytes, limit %d) = %v, want errListTooLarge",
					total, limit, err)
			}
			return
		}
		if diff := cmp.Diff(want, got, cmpopts.EquateEmpty()); err != nil || diff != "" {
			t.Fatalf("readUpload() error = %v, files mismatch (-want +got):\n%s", err, diff)
		}
	})
}

// FuzzReadUpload checks that the result is the same with and without a Content-Length.
func FuzzReadUpload(f *testing.F) {
	f.Add(uploadOfFiles(lists.MemoryFile{Name: "a.csv", Data: []byte(twoStatuses)}), uint16(1000))
	f.Add(uploadOfFiles(lists.MemoryFile{Data: []byte("abc")}), uint16(2))
	f.Fuzz(func(t *testing.T, body []byte, limit uint16) {
		_, want, wantErr := readUpload(uploadRequest(body, true), int(limit))
		_, got, err := readUpload(uploadRequest(body, false), int(limit))
		if !errors.Is(err, wantErr) || !cmp.Equal(want, got) {
			t.Errorf("readUpload() without Content-Length = %v, %v, want %v, %v",
				got, err, want, wantErr)
		}
	})
}

func TestChunkedUploadIsChecked(t *testing.T) {
	t.Parallel()
	b := open(t, newClient(t))
	body := uploadBody(func(parts *multipart.Writer) {
		parts.WriteField("permission", "newsletter/email")
		file, _ := parts.CreateFormFile("file", "chunked.csv")
		io.WriteString(file, twoStatuses)
	})

	r := b.form("/lists", "same-origin", nil)
	r.Header.Set("Content-Type", "multipart/form-data; boundary="+uploadBoundary)
	r.Body, r.GetBody, r.ContentLength = io.NopCloser(bytes.NewReader(body)), nil, -1
	b.result(b.do(r, http.StatusOK)).mustHave(t, "chunked.csv")
}
