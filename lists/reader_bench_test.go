package lists

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// BenchmarkReader opens and reads two lists of 100,000 rows: one with three timestamp columns, and
// one with the text columns of a customer database.
func BenchmarkReader(b *testing.B) {
	const rows = 100_000
	for _, bench := range []struct{ name, header, row string }{
		{"times", "Email,Name,Newsletter since,Confirmed,Last changed",
			"kim%[1]d@example.org,Kim Example,2024-01-02 03:04:05,2024-01-02 03:14:05," +
				"2025-01-02 03:04:05"},
		{"texts", "Email,First name,Last name,Company,Street,City,Newsletter since,Status,Notes",
			"kim%[1]d@example.org,Kim,Example%[1]d,Example%[1]d Ltd,Long Street %[1]d,Newtown," +
				"2024-01-02 03:04:05,subscribed,Met at the fair in hall %[1]d"},
	} {
		b.Run(bench.name, func(b *testing.B) {
			var list strings.Builder
			list.WriteString(bench.header + "\n")
			for i := range rows {
				fmt.Fprintf(&list, bench.row+"\n", i)
			}
			path := filepath.Join(b.TempDir(), "list.csv")
			noError(b, os.WriteFile(path, []byte(list.String()), 0o600))
			b.ReportAllocs()
			for b.Loop() {
				r := must[*Reader](b)(Open([]string{path}, exportOptions))
				var err error
				for err == nil {
					_, err = r.Next()
				}
				if !errors.Is(err, io.EOF) {
					b.Fatal(err)
				}
				noError(b, r.Close())
			}
			b.ReportMetric(float64(rows*b.N)/b.Elapsed().Seconds(), "rows/s")
		})
	}
}
