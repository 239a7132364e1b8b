package client

import (
	"errors"
	"io"
	"testing"

	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// TestUndoImport undoes an imported withdrawal, through a client that reads its own writes.
func TestUndoImport(t *testing.T) {
	r := newFixture(t, 2)
	c := r.dial(t)
	stream, err := c.records.ImportEvents(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	rows := []*consentv1.ImportRow{{Row: 1, Events: withdrawal(anna).GetEvents()}}
	for _, message := range []*consentv1.ImportEventsRequest{
		{Message: &consentv1.ImportEventsRequest_Import{Import: &consentv1.Import{}}},
		{Message: &consentv1.ImportEventsRequest_Rows{Rows: &consentv1.ImportRows{Rows: rows}}},
	} {
		if err := stream.Send(message); err != nil {
			t.Fatal(err)
		}
	}
	reply, err := stream.Recv()
	if err != nil || reply.GetNumber() == 0 {
		t.Fatalf("ImportEvents Recv() = %v, %v, want a nonzero import number", reply, err)
	}
	if err := stream.CloseSend(); err != nil {
		t.Fatal(err)
	}
	if _, err := stream.Recv(); !errors.Is(err, io.EOF) {
		t.Fatal(err)
	}
	if c.Allowed(t.Context(), anna, newsletter) {
		t.Fatal("Allowed() after importing a withdrawal = true, want false")
	}
	pages := 0
	undone, err := c.UndoImport(t.Context(), reply.GetNumber(), func(UndoneImport) { pages++ })
	if err != nil || undone.Subjects != 1 || undone.NowAllowed == 0 || pages != 1 {
		t.Errorf("UndoImport() = %+v, %v in %d pages, want 1 subject allowed again in 1 page",
			undone, err, pages)
	}
	if !c.Allowed(t.Context(), anna, newsletter) {
		t.Error("Allowed() after UndoImport = false, want true")
	}
	if _, err := c.UndoImport(t.Context(), 7, nil); !errors.Is(err, consent.ErrUnknownImport) {
		t.Errorf("UndoImport(unknown import) = %v, want ErrUnknownImport", err)
	}
}
