package consenttable

import (
	"encoding/csv"
	"fmt"
	"strings"
	"testing"
)

// BenchmarkPass measures one pass over a table. The baseline is encoding/csv, which only splits the
// rows.
func BenchmarkPass(b *testing.B) {
	var text strings.Builder
	text.WriteString("id,ads,at\n")
	for n := range 20_000 {
		fmt.Fprintf(&text, "%d,t,2024-03-01 09:00:00.%06d+00\n", n+1, n)
	}
	table := openFiles(b, wideLayout(), writeFiles(b, text.String()))

	b.Run("csv", func(b *testing.B) {
		for b.Loop() {
			if _, err := csv.NewReader(strings.NewReader(text.String())).ReadAll(); err != nil {
				b.Fatal(err)
			}
		}
	})
	b.Run("validate", func(b *testing.B) {
		for b.Loop() {
			if _, err := table.Validate(b.Context(), func(int) {}); err != nil {
				b.Fatal(err)
			}
		}
	})
	b.Run("events", func(b *testing.B) {
		for b.Loop() {
			for _, err := range table.Rows(Yes) {
				if err != nil {
					b.Fatal(err)
				}
			}
		}
	})
}
