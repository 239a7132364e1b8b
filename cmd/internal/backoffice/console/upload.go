package console

import (
	"errors"
	"io"
	"net/http"
	"net/url"
	"runtime"
	"slices"

	"github.com/consentd/consentd/lists"
)

const (
	// maxUploadFields is the size limit in bytes for an upload, excluding file contents.
	maxUploadFields = 1 << 20
	// uploadGrowth is the buffer's growth factor for an upload of unknown length. A large factor
	// keeps the discarded buffers small: they total a fifteenth of the limit.
	uploadGrowth = 16
)

var errTooManyFiles = &mistakeError{
	"The form has too many files: pack them into a ZIP",
	"Das Formular hat zu viele Dateien: bitte in eine ZIP-Datei packen",
}

// readUpload reads a multipart form into memory, allowing up to limit bytes of file content. It
// avoids ParseMultipartForm, which would spill the files to disk. On error, it returns the fields
// that it could read.
func readUpload(r *http.Request, limit int) (url.Values, []lists.MemoryFile, error) {
	parts, err := r.MultipartReader()
	if err != nil {
		return nil, nil, errNoList
	}

	form := url.Values{}
	contents := newUploadBuffer(r.ContentLength, limit)
	fieldBytes := 0
	var fileErr error // the fields after a rejected file are still read
	for {
		part, err := parts.NextPart()
		switch {
		case err != nil && fileErr != nil:
			return form, nil, fileErr
		case errors.Is(err, io.EOF):
			return form, contents.files(), nil
		case err != nil:
			return form, nil, errListCut
		}

		// Count the whole header against the limit, because the field and file names are substrings
		// that pin it in memory. Add a fixed overhead to bound the number of empty parts.
		const partBytes = 64
		fieldBytes += partBytes + len(part.Header.Get("Content-Disposition"))

		if part.FormName() != "file" {
			value, err := io.ReadAll(io.LimitReader(part, maxForm))
			if err != nil {
				return form, nil, errListCut
			}
			form.Add(part.FormName(), string(value))
			fieldBytes += len(value)
		} else if fileErr == nil {
			fileErr = contents.addFile(part.FileName(), part)
		}

		if fieldBytes > maxUploadFields {
			return form, nil, errTooManyFiles
		}
	}
}

// uploadBuffer stores an upload's files contiguously. It avoids bytes.Buffer, whose doubling would
// allocate four times the limit for an upload of unknown length.
type uploadBuffer struct {
	data     []byte
	limit    int
	hasGrown bool
	spans    []fileSpan
}

// fileSpan locates a file in an uploadBuffer. It uses offsets, because a slice would keep the old
// array alive after the buffer grows.
type fileSpan struct {
	name       string
	start, end int
}

// newUploadBuffer returns a buffer sized for the request's content length, which is negative if
// unknown.
func newUploadBuffer(length int64, limit int) *uploadBuffer {
	size := limit / (uploadGrowth * uploadGrowth)
	if length >= 0 {
		size = int(min(length, int64(limit)))
	}

	// Allocate one extra byte to detect uploads that exceed the limit.
	return &uploadBuffer{data: make([]byte, 0, size+1), limit: limit}
}

// addFile reads a whole file into the buffer. On failure, it returns errListTooLarge or errListCut.
func (b *uploadBuffer) addFile(name string, from io.Reader) error {
	start := len(b.data)
	for {
		if len(b.data) == cap(b.data) {
			size := min(len(b.data)*uploadGrowth, b.limit+1)
			b.data = append(make([]byte, 0, size), b.data...)
			b.hasGrown = true
		}

		n, err := from.Read(b.data[len(b.data):cap(b.data)])
		b.data = b.data[:len(b.data)+n]
		if len(b.data) > b.limit {
			return errListTooLarge
		}
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return errListCut
		}
	}

	// A browser sends a part without a name if no file was chosen.
	if name != "" {
		b.spans = append(b.spans, fileSpan{name, start, len(b.data)})
	}
	return nil
}

// files returns the files once all have been added.
func (b *uploadBuffer) files() []lists.MemoryFile {
	// An upload of unknown length leaves spare buffer capacity, which inflates the GC's heap
	// target. Shrink the buffer and force a collection before the check starts.
	if b.hasGrown {
		if len(b.data) <= cap(b.data)/2 {
			b.data = slices.Clone(b.data)
		}
		runtime.GC()
	}

	files := make([]lists.MemoryFile, len(b.spans))
	for i, span := range b.spans {
		files[i] = lists.MemoryFile{Name: span.name, Data: b.data[span.start:span.end]}
	}
	return files
}
