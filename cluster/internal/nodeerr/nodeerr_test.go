package nodeerr

import (
	"errors"
	"fmt"
	"io"
	"os"
	"testing"

	"github.com/consentd/consentd/consent"
)

func TestIsAny(t *testing.T) {
	wrapped := fmt.Errorf("reading: %w", io.EOF)
	if !IsAny(wrapped, os.ErrClosed, io.EOF) || IsAny(wrapped, nil, os.ErrClosed) {
		t.Errorf("%v must match io.EOF and nothing else", wrapped)
	}
	if !IsAny(nil, io.EOF, nil) {
		t.Error("nil doesn't match the target nil")
	}
}

func TestRefuseKeepsTheCause(t *testing.T) {
	err := Refuse("%s failed (%w)", "n1", io.EOF)
	if !errors.Is(err, consent.ErrMembership) || !errors.Is(err, io.EOF) {
		t.Errorf("%v must wrap the refusal and its cause", err)
	}
}
