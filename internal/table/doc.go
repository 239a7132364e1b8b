// Package table reads CSV, JSON and workbooks as tables. It knows formats and ids, but not what a
// column or a file's name says about consent. README.md has the design.
//
//	paths ─▶ Input ─▶ File.Inspect ─▶ Rows ─▶ Reader: the id and the aliases of each row
//
// [Open] reads the ids of a table, and [Writer] copies its rows. Readers that interpret other
// columns build on [Input], [File], [Parts] and [Pass].
package table
