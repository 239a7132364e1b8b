package lists

import (
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/internal/table"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

// packGzip returns a gzip file with one member per string.
func packGzip(t rapid.TB, texts ...string) string {
	t.Helper()
	var packed strings.Builder
	for _, text := range texts {
		member := must[*gzip.Writer](t)(gzip.NewWriterLevel(&packed, gzip.BestCompression))
		must[int](t)(io.WriteString(member, text))
		noError(t, member.Close())
	}
	return packed.String()
}

// readIDs returns the ids of a list, with ! for an unusable row, and the error that ended it.
func readIDs(o Options, paths ...string) (string, error) {
	r, err := Open(paths, o)
	if err != nil {
		return "", err
	}

	var ids []string
	err = table.Each(r.Next, func(row Row) bool {
		if row.Err != nil {
			row.Subject = "!"
		}
		ids = append(ids, row.Subject)
		return true
	})
	return strings.Join(ids, " "), errors.Join(err, r.Close())
}

// TestGzip splits a list into two gzip members at a random offset, then truncates the second member
// at a random offset.
func TestGzip(t *testing.T) {
	path := filepath.Join(t.TempDir(), "list")
	testrapid.Check(t, func(t *rapid.T) {
		format := rapid.SampledFrom([]string{"%s\n", `{"user_id": %q}` + "\n"}).Draw(t, "format")
		var text strings.Builder
		var want []string
		for i := range rapid.SampledFrom([]int{1, 3, 1500}).Draw(t, "rows") {
			want = append(want, fmt.Sprintf("c-%050d", i))
			fmt.Fprintf(&text, format, want[i])
		}

		at := rapid.IntRange(0, text.Len()).Draw(t, "split")
		first, second := packGzip(t, text.String()[:at]), packGzip(t, text.String()[at:])
		source := rapid.SampledFrom([]string{path, "-"}).Draw(t, "source")
		read := func(packed string) (string, error) {
			noError(t, os.WriteFile(path, []byte(packed), 0o600))
			o := onlyIDs
			o.Stdin = strings.NewReader(packed)
			return readIDs(o, source)
		}

		equal(t, "ids", must[string](t)(read(first+second)), strings.Join(want, " "))

		_, err := read(first + second[:rapid.IntRange(1, len(second)-1).Draw(t, "kept")])
		hasText(t, "a truncated file", err, "truncated or corrupt")
	})
}

func TestGzipInFolder(t *testing.T) {
	entries := []string{
		"0000_part_00.gz", packGzip(t, "user_id\n1\n"),
		"part-1.csv.GZ", packGzip(t, "user_id\n2\n"),
		"part-2.csv.gz", packGzip(t, ""),
		"part-3.json.gz", packGzip(t, `{"user_id": 3}`),
	}
	equal(t, "ids", must[string](t)(readIDs(onlyIDs, writeFolder(t, entries...))), "1 2 3")

	corrupt := []byte(packGzip(t, "user_id\n5\n"))
	corrupt[len(corrupt)-5]++ // corrupt the checksum
	_, err := readIDs(onlyIDs, writeFolder(t, append(entries, "z.csv.gz", string(corrupt))...))
	hasText(t, "a corrupt part", err, "z.csv.gz: the gzip data is truncated or corrupt")
}

func TestGzipKeepsMeaningOfName(t *testing.T) {
	for name, want := range map[string]string{
		"unsubscribed.csv.gz": "no", "unsubscribed.gz": "no", "cancelled.csv.gz": "no",
		"unsubscribed/part-0.csv.gz": "no", "list.csv.gz": "agreed",
	} {
		root := writeFolder(t, name, packGzip(t, datedConsent))
		for _, path := range []string{root, filepath.Join(root, name)} {
			equal(t, path, outcomesOf(t, openList(t, exportOptions, path)), want)
		}
	}

	root := writeFolder(t, "list.csv", datedConsent, "unsubscribed.csv.gz", packGzip(t, ""))
	hasText(t, "an empty list of opt-outs", openError(t, exportOptions, root), "the file is empty")
}

// TestGzipBombIsNotUnpacked covers uploads, and other callers that limit the unpacked size.
func TestGzipBombIsNotUnpacked(t *testing.T) {
	packed := packGzip(t, datedConsent)
	for _, upload := range []string{packed, packZIP(t, "list.csv.gz", packed)} {
		files := []MemoryFile{{Name: "list.csv.gz", Data: []byte(upload)}}
		_, err := OpenFiles(t.Context(), files, exportOptions)
		hasText(t, "an upload", err, "decompress")
	}

	limited := exportOptions
	limited.MaxUnpacked = 1 << 20
	hasText(t, "a file", listError(t, limited, packed), "decompress the file first")
}

func TestGzipRatio(t *testing.T) {
	const size = 9 << 20
	bomb := packGzip(t, "user_id\n1\n"+strings.Repeat("\n", size))
	folder := writeFolder(t, "a.csv", "user_id\n1\n", "b.txt.gz", bomb)
	for _, path := range []string{writeList(t, "list.gz", bomb), folder, "-"} {
		o := onlyIDs
		o.Stdin = strings.NewReader(bomb)
		hasText(t, path, openError(t, o, path), "over 900 times its size")
	}

	var wide strings.Builder
	for i := 0; wide.Len() < size; i++ {
		fmt.Fprintf(&wide, "p%d@example.org,unsubscribed%s\n", i, strings.Repeat(",", 16_382))
	}
	for name, text := range map[string]string{
		"equal rows":    strings.Repeat("guest\n", size/6),
		"empty columns": wide.String(),
		"small":         strings.Repeat("\n", 1<<20),
	} {
		in := must[io.Reader](t)(textfile.NewGzipReader(strings.NewReader(packGzip(t, text))))
		equal(t, name, must[int64](t)(io.Copy(io.Discard, in)), int64(len(text)))
	}
}
