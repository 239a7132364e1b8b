package table

import (
	"errors"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

func TestExportsOfDataTools(t *testing.T) {

	columns := map[string]string{
		"pandas, a series": "0", "pandas with its index": "distinct_id", "R's write.csv": "x",
		"two empty cells": "user_id", "psql with columns": "user_id", "psql -A": "user_id",
		"Spark's show": "user_id", "R's write.table": "user_id", "R with a comma": "user_id",
		"a last comma": "user_id", "Hive": "user_id", "Hive, no header": "1",
	}
	for name, tt := range map[string]struct{ list, want string }{
		"pandas":                {"visitor_id\n1.0\n\"\"\n2.0\n", "1.0 ! 2.0"},
		"pandas, a series":      {",0\n0,a\n1,\n2,b\n", "a ! b"},
		"pandas with its index": {",distinct_id\n0,a\n1,\n2,b\n", "a ! b"},
		"DuckDB":                {"uid\n1\n\n2\n\n", "1 ! 2 !"},
		"no header":             {"\n1\n2\n", "! 1 2"},
		"two empty cells":       {"user_id,score\n1,2\n,\n\n3,4\n", "1 ! 3"},
		"BigQuery":              {"user_pseudo_id\na\n", "a"},
		"camel case":            {"deviceId\na\n", "a"},
		"a word above numbers":  {"buyer\n1\nNA\n2\n3\n", "1 ! 2 3"},
		"names":                 {"david\nsid\nastrid\n", "david sid astrid"},
		"a null above numbers":  {"NA\n1\n2\n3\n", "! 1 2 3"},
		"a repeated header":     {"uid\n1\nuid\n2\n", "1 ! 2"},
		"psql":                  {" who \n-----\n   a\n    \n   b\n(3 rows)\n\n", "a ! b"},
		"psql with columns": {
			" user_id | score \n---------+-------\n       7 |   0.9\n(1 row)\n\n", "7",
		},
		"psql -A":      {"user_id|score\n7|0.9\n|0.8\n(2 rows)\n", "7 !"},
		"Spark's show": {"+-------+\n|user_id|\n+-------+\n|    7.0|\n+-------+\n", "7.0"},
		"DuckDB's box": {
			"┌───────┐\n│  uid  │\n│ int32 │\n├───────┤\n│  1002 │\n└───────┘\n", "! ! ! ! ! !",
		},
		"R's write.csv":     {"\"\",\"x\"\n\"1\",7\n\"2\",NA\n", "7 !"},
		"R's write.table":   {"\"user_id\" \"score\"\n\"1\" 7 0.9\n\"5\" 8 NA\n", "7 8"},
		"R with a comma":    {"\"user_id\",\"score\"\n\"1\",7,0.9\n\"2\",8,\n", "7 8"},
		"Python's repr":     {"uid\nb'7'\nnp.int64(7)\nUUID('7a')\nbo(7)\n", "! ! ! bo(7)"},
		"a last comma":      {"\"user_id\",\"score\"\n\"7\",\"1\",\n", "7"},
		"Hive":              {"user_id\x01score\n7\x010.9\n", "7"},
		"Hive, no header":   {"al@example.com\x017\n", "al@example.com"},
		"Auth0":             {"auth0|5f\nokta|1\nsamlp|a|7\n", "auth0|5f okta|1 samlp|a|7"},
		"a shared prefix":   {"shop|1\nshop|2\n", "shop|1 shop|2"},
		"a bar among ids":   {"1\n2\nokta|4711\n3|DE\n5\n", "1 2 okta|4711 ! 5"},
		"bars below a name": {"user_id\n1|7\nshop|8\n", "1|7 shop|8"},
	} {
		o := Options{KeepBlank: true, Column: columns[name]}
		t.Run(name, func(t *testing.T) { equal(t, name, idsOf(readList(t, o, tt.list)), tt.want) })
	}
}

func TestColumnByPosition(t *testing.T) {
	for _, tt := range []struct{ name, list, column, separator, want string }{
		{"a rating of 1", "410,242,3\n411,377,1\n412,51,2\n", "1", "", "410 411 412"},
		{"in the first row", "410\t242\t1\n411\t377\t3\n", "1", "", "410 411"},
		{"the first person", "1,2,5\n2,7,3\n", "1", "", "1 2"},
		{"the second column", "7,411\n8,412\n", "2", "", "411 412"},
		{"a word of headers", "411,email\n412,web\n", "1", "", "411 412"},
		{"a header", "item,user_id\n7,411\n", "2", "", "411"},
		{"a word above numbers", "buyer,n\n1,1\n2,1\n3,1\n", "1", "", "1 2 3"},
		{"a word above addresses", "Who,n\na@example.com,1\n", "1", "", "a@example.com"},
		{"the name of addresses", "name,1\nAl,a@example.com\n", "1", "", "a@example.com"},
		{"a generated name", "7,411\n", "column 2", "", "411"},
		{"a generated header", "subject,column 2\n7,411\n", "column 2", "", "411"},
		{"a prefix", "auth0|5f\nauth0|6a\n", "1", "", "auth0|5f auth0|6a"},
		{"colons", "411::F::25\n412::M::35\n", "1", "::", "411 412"},
		{"colons with a header", "n::user_id\n1::411\n", "user_id", "::", "411"},
		{"whitespace", "  7 \t411 \n8  412\n", "2", textfile.Whitespace, "411 412"},
		{"uneven rows", "411 7\n412 7 8 9\n413\n", "1", textfile.Whitespace, "411 412 413"},
		{"a shifted row", "a,411\nb,c,412\n", "2", "", "411 !"},
	} {
		var o Options
		o.Column, o.Separator = tt.column, tt.separator
		equal(t, tt.name, idsOf(readList(t, o, tt.list)), tt.want)
	}

	var o Options
	o.Column, o.NoHeader = "1", true
	equal(t, "no header", idsOf(readList(t, o, "1,2\n3,4\n")), "1 3")
	o.Column = "3"
	hasText(t, "too far", listError(t, o, "1,2\n3,4\n"), "column 3 is out of range")
}

func TestSeparatorsRoundTrip(t *testing.T) {
	cell := rapid.StringMatching(`[a: \t"]{0,4}`)
	testrapid.Check(t, func(rt *rapid.T) {
		var o Options
		o.Column, o.NoHeader = "1", true
		separators := []string{"::", " : ", textfile.Whitespace}
		o.Separator = rapid.SampledFrom(separators).Draw(rt, "separator")
		cells := []string{"u1", cell.Draw(rt, "second"), cell.Draw(rt, "third"), "end"}

		var text strings.Builder
		w := NewCellWriter(&text, o.Separator, "\n")
		noError(rt, errors.Join(w.WriteCells(cells), w.Flush()))
		equal(rt, text.String(), readList(t, o, text.String())[0].Fields, cells)
	})
}
