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

// TestOpenFiles checks that the example lists produce the same rows from memory as from disk.
func TestOpenFiles(t *testing.T) {
	for _, list := range shopLists {
		files := []MemoryFile{{list.file, must[[]byte](t)(os.ReadFile(shop + list.file))}}
		inMemory := must[*Reader](t)(OpenFiles(t.Context(), files, list.o))
		want := readAll(t, openList(t, list.o, shop+list.file))
		diff := cmp.Diff(want, readAll(t, inMemory), protocmp.Transform(),
			cmp.AllowUnexported(Row{}, interval{}),
			cmp.Comparer(func(a, b error) bool { return fmt.Sprint(a) == fmt.Sprint(b) }))
		if diff != "" || len(want) == 0 {
			t.Errorf("OpenFiles(%s) rows are empty or mismatch (-disk +memory):\n%s",
				list.file, diff)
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
		t.Fatalf("Open() = %v, want a *FileError", err)
	}
	equal(t, "columns", unusable.Columns, []string{"Private", "Office"})
}

// TestOpenFilesStops checks that canceling the context stops both opening and reading a list.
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
		t.Errorf("after cancellation: Next() = %v, OpenFiles() = %v, want context.Canceled "+
			"from both", err, openErr)
	}
}
