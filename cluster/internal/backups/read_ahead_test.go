package backups

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"testing"
	"testing/iotest"
	"testing/synctest"
)

func TestBytesAndErrorArriveInOrder(t *testing.T) {
	failure := errors.New("the disk has failed")
	for _, size := range []int64{0, 1, readAheadBytes, 3*readAheadBuffers*readAheadBytes + 1} {
		want, err := io.ReadAll(io.LimitReader(rand.NewChaCha8([32]byte{}), size))
		if err != nil {
			t.Fatal(err)
		}

		for _, end := range []error{io.EOF, failure} {
			data := iotest.HalfReader(bytes.NewReader(want))
			source := io.MultiReader(data, iotest.ErrReader(end))
			r := NewReadAhead(iotest.DataErrReader(source))
			got, _ := io.ReadAll(r)
			_, err := r.Read(make([]byte, 1))
			r.Close()

			if !bytes.Equal(got, want) || !errors.Is(err, end) {
				t.Errorf("Read() returned %d bytes and %v, want the %d source bytes and %v",
					len(got), err, size, end)
			}
		}
	}
}

// TestReadingAheadIsBounded checks the read-ahead limit. The synctest bubble also fails the test if
// the reader goroutine outlives Close.
func TestReadingAheadIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 100 * readAheadBytes
		source := &io.LimitedReader{R: rand.NewChaCha8([32]byte{}), N: size}
		r := NewReadAhead(source)
		synctest.Wait()
		r.Close()

		if read := size - source.N; read != readAheadBuffers*readAheadBytes {
			t.Errorf("read %d bytes ahead, want %d", read, readAheadBuffers*readAheadBytes)
		}
	})
}
