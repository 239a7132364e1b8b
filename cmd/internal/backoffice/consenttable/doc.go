// Package consenttable reads an exported consent table for 'consentd import-table'.
//
// Nothing is inferred. Only the columns named in a [Layout] are read, and unmapped values are
// errors. The format is detected from the content, not the file name.
//
//	file ─▶ gzip ─▶ CSV, TSV or JSON Lines ─▶ the named cells ─▶ queued choices ─▶ events
//
// [Read] validates every row before anything is written, and spools the results to temporary files.
// This keeps memory use constant, and guarantees that exactly the validated rows are imported.
//
// Opt-outs and consents have separate queues, so that all opt-outs can be written first. That order
// makes an interrupted import fail closed. In file order, a crash between Anna's consent and her
// later withdrawal would leave her allowed.
package consenttable
