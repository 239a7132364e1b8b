// Package consenttable reads an exported consent table for 'consentd import-table'.
//
// Nothing is inferred. A [Layout] names the columns, and no other column is read. A value that has
// no stated meaning is an error. File names mean nothing: the content determines the format.
//
//	file ─▶ gzip ─▶ CSV, TSV or JSON Lines ─▶ the named cells ─▶ queued choices ─▶ events
//
// [Read] validates every row before anything is written, and queues the choices in temporary files.
// So memory doesn't grow with the table, and the imported rows are exactly the validated rows.
//
// Opt-outs and consents have separate queues, so that all opt-outs can be written first. That order
// makes an interrupted import fail closed. In file order, a crash between Anna's consent and her
// later withdrawal would leave her allowed.
package consenttable
