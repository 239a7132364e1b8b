package textfile

import "io"

// CountBytes returns a reader that reads from in, and adds the number of bytes read to *count.
func CountBytes(in io.Reader, count *int64) io.Reader { return countingReader{in, count} }

type countingReader struct {
	in    io.Reader
	count *int64
}

func (r countingReader) Read(p []byte) (int, error) {
	n, err := r.in.Read(p)
	*r.count += int64(n)
	return n, err
}
