package lists

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"
)

// TestOpenFiles reads the example lists from memory as from a disk.
func TestOpenFiles(t *testing.T) {
	for _, list := range shopLists {
		files := []MemoryFile{{list.file, must[[]byte](t)(os.ReadFile(shop + list.file))}}
		inMemory := must[*Reader](t)(OpenFiles(t.Context(), files, list.o))
		want := readAll(t, openList(t, list.o, shop+list.file))
		diff := cmp.Diff(want, readAll(t, inMemory), protocmp.Transform(),
			cmp.Comparer(func(a, b error) bool { return fmt.Sprint(a) == fmt.Sprint(b) }))
		if diff != "" || len(want) == 0 {
			t.Errorf("%s is read otherwise from memory:\n%s", list.file, diff)
		}
		if list.o.Format == Mailchimp {
			list.o.MaxUnpacked = uint64(len(files[0].Data))
			_, err := OpenFiles(t.Context(), files, list.o)
			hasText(t, "a ZIP above the limit", err, "split the list")
		}
	}
}

func TestFileErrorHasColumns(t *testing.T) {
	list := writeList(t, "a.csv", "Private,Office\na@example.com,b@example.com\n")
	var unusable *FileError
	if err := openError(t, exportOptions, list); !errors.As(err, &unusable) {
		t.Fatalf("%v is no FileError", err)
	}
	equal(t, "columns", unusable.Columns, []string{"Private", "Office"})
}

// TestOpenFilesStops ends the context while a list is inspected, and while it is read.
func TestOpenFilesStops(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	o := Options{Format: Auto, Permission: "newsletter/email", SubjectsOnly: true}
	files := []MemoryFile{{"a.csv", []byte("Email\n" + strings.Repeat("b@x.example\n", 100_000))}}
	r := must[*Reader](t)(OpenFiles(ctx, files, o))
	cancel()
	var err error
	for err == nil {
		_, err = r.Next()
	}
	_, openErr := OpenFiles(ctx, files, o)
	if !errors.Is(err, context.Canceled) || !errors.Is(openErr, context.Canceled) {
		t.Errorf("after the end of the context: read to %v, and opened: %v", err, openErr)
	}
}
