// Package testbook writes small workbooks for tests.
package testbook

import (
	"archive/zip"
	"fmt"
	"html"
	"strings"
)

// Sheet is a worksheet. A cell that starts with "<c" is XML, and any other cell is text.
type Sheet struct {
	Name   string
	Hidden bool
	Rows   [][]string
}

// Number returns a numeric cell that stores text as it is.
func Number(text string) string { return "<c><v>" + text + "</v></c>" }

// Pack returns a workbook. separator is the character between the parts of its ZIP names.
func Pack(separator string, sheets ...Sheet) string {
	const relation = `<Relationship Id="r%d" Type="http://schemas.openxmlformats.org/` +
		`officeDocument/2006/relationships/%s" Target=%q/>`

	var packed, names, relations strings.Builder
	archive := zip.NewWriter(&packed)
	add := func(name, format string, args ...any) {
		part, _ := archive.Create(strings.ReplaceAll(name, "/", separator)) // it is in memory
		fmt.Fprintf(part, format, args...)
	}

	for i, sheet := range sheets {
		state := map[bool]string{true: "hidden", false: "visible"}[sheet.Hidden]
		fmt.Fprintf(&names, `<sheet name=%q state=%q r:id="r%d"/>`, sheet.Name, state, i)
		fmt.Fprintf(&relations, relation, i, "worksheet", fmt.Sprintf("sheet%d.xml", i))
		add(fmt.Sprintf("xl/sheet%d.xml", i), "<worksheet><sheetData>%s</sheetData></worksheet>",
			rowsOf(sheet))
	}

	add("[Content_Types].xml", "<Types/>")
	add("_rels/.rels", "<Relationships>"+relation+"</Relationships>", 0, "officeDocument",
		"xl/workbook.xml")
	add("xl/workbook.xml", `<workbook xmlns:r="r"><sheets>%s</sheets></workbook>`, &names)
	add("xl/_rels/workbook.xml.rels", "<Relationships>%s</Relationships>", &relations)
	_ = archive.Close() // it is in memory
	return packed.String()
}

func rowsOf(sheet Sheet) string {
	var rows strings.Builder
	for _, row := range sheet.Rows {
		rows.WriteString("<row>")
		for _, cell := range row {
			if !strings.HasPrefix(cell, "<c") {
				cell = `<c t="inlineStr"><is><t>` + html.EscapeString(cell) + "</t></is></c>"
			}
			rows.WriteString(cell)
		}
		rows.WriteString("</row>")
	}
	return rows.String()
}
