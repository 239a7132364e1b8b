// Package consenttable reads an exported consent table for 'consentd import-table'.
//
// Nothing is inferred. A [Layout] names the columns, and no other column is read. A value that has
// no stated meaning is an error. File names mean nothing: the content determines the format.
//
//	file ─▶ gzip ─▶ CSV, TSV or JSON Lines ─▶ the named cells ─▶ choices ─▶ events
//
// A table is read three times, so that memory doesn't grow with it. [Table.Validate] checks every
// row before anything is written. [Table.Rows] then yields the opt-outs, and in a further pass the
// consents. That order makes an interrupted import fail closed. In file order, a crash between
// Anna's consent and her later withdrawal would leave her allowed.
package consenttable
