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
		t.Errorf("IsAny(%v) matched the wrong targets, want only io.EOF", wrapped)
	}
	if !IsAny(nil, io.EOF, nil) {
		t.Error("IsAny(nil, io.EOF, nil) = false, want true")
	}
}

func TestRefuseKeepsTheCause(t *testing.T) {
	err := Refuse("%s failed (%w)", "n1", io.EOF)
	if !errors.Is(err, consent.ErrMembership) || !errors.Is(err, io.EOF) {
		t.Errorf("Refuse() = %v, want it to wrap ErrMembership and io.EOF", err)
	}
}
