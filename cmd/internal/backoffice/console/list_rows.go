package console

import (
	"bytes"
	"compress/gzip"
	"encoding/gob"
	"errors"
	"io"
	"net/http"
	"strings"
	"unicode/utf8"

	"github.com/consentd/consentd/cmd/internal/backoffice/listaudit"
	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/lists"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// listRows stores a checked list's rows and decisions in compressed form, so that downloads can be
// rendered in any language.
type listRows struct {
	output   *lists.Output
	areMixed bool // the rows come from several files or sheets
	isASCII  bool
	allowed  int // number of rows in the allowed-rows download
	text     bytes.Buffer
	packed   *gzip.Writer // nil after close
	encoding *gob.Encoder
}

// listRow is a row and its consent decision.
type listRow struct {
	Cells       []string
	List        string // the row's file or sheet; set only if listRows.areMixed
	IsAllowed   bool
	IsDuplicate bool
	Reason      consentv1.Reason // 0 for a rejected row
	Remedy      consentv1.Remedy
	Rejected    string // reason code if the row was rejected
	IsOpen      bool   // answering a question on the list's page may make the row usable
}

// add stores a row. It skips rows that couldn't be split into cells, which the page lists instead.
func (l *listRows) add(row *listaudit.Row) error {
	stored := listRow{Cells: l.output.Cells(row.Row), IsDuplicate: row.Duplicate}
	if stored.Cells == nil {
		return nil
	}
	if l.areMixed {
		stored.List = row.List
	}

	isBeyondASCII := func(c rune) bool { return c >= utf8.RuneSelf }
	for _, cell := range stored.Cells {
		l.isASCII = l.isASCII && !strings.ContainsFunc(cell, isBeyondASCII)
	}

	if row.Rejected != nil {
		stored.Rejected = reasonOfRow(row.Rejected)
		stored.IsOpen = missingIn(row.Rejected) != "" || stored.Rejected == leftOutRow
	} else {
		stored.IsAllowed = row.IsAllowed()
		stored.Reason = row.Answer.GetAnswer().GetReason()
		stored.Remedy = row.Remedy()
	}

	if l.isInAllowedFile(&stored) {
		l.allowed++
	}
	return l.encoding.Encode(stored)
}

// isInAllowedFile reports whether a row belongs in the allowed-rows download. A mailing list keeps
// only each person's first row.
func (l *listRows) isInAllowedFile(row *listRow) bool {
	return row.IsAllowed && (!row.IsDuplicate || l.output.IsDataTable())
}

func (l *listRows) close() error {
	err := l.packed.Close()
	l.packed, l.encoding = nil, nil // release their buffers
	return err
}

// write writes either the allowed rows, or all rows with their localized decisions.
func (l *listRows) write(w io.Writer, all bool, words *people.Renderer, language int) error {
	var added []string
	if all {
		added = addedColumns[language][:]
		if l.areMixed {
			added = append(added, [...]string{"list", "Liste"}[language])
		}
	}

	// The added columns may contain non-ASCII text if they are in German, or include list names.
	addsOnlyASCII := !all || (language == 0 && !l.areMixed)
	out, err := l.output.NewWriter(w, l.isASCII && addsOnlyASCII, added...)
	if err != nil {
		return err
	}
	text, err := gzip.NewReader(bytes.NewReader(l.text.Bytes()))
	if err != nil {
		return err
	}

	rows := gob.NewDecoder(text)
	for {
		var row listRow
		err := rows.Decode(&row)
		if errors.Is(err, io.EOF) {
			return out.Close()
		}
		if err != nil {
			return err
		}

		if all {
			row.Cells = append(row.Cells, row.answer(words, language)...)
			if l.areMixed {
				row.Cells = append(row.Cells, listTitle(row.List, language))
			}
		} else if !l.isInAllowedFile(&row) {
			continue
		}
		if err := out.Write(row.Cells); err != nil {
			return err
		}
	}
}

// answer returns the row's values for addedColumns.
func (r *listRow) answer(words *people.Renderer, language int) []string {
	allowed := phrase{"no", "nein"}
	todo := remedyOf(r.IsAllowed, r.Remedy)
	if r.Rejected != "" {
		todo = phrase{"Correct the row, and check the list again.",
			"Zeile berichtigen und die Liste neu prüfen."}
		if r.IsOpen {
			todo = phrase{"See the questions on the page of this list.",
				"Siehe die Fragen auf der Seite dieser Liste."}
		}
		return []string{
			allowed[language], rowProblem(r.Rejected)[language] + ".", todo[language], r.Rejected,
		}
	}

	if r.IsAllowed {
		allowed = phrase{"yes", "ja"}
	}
	if r.IsDuplicate {
		todo = phrase{"The person is in a row above, too.",
			"Die Person steht schon in einer Zeile darüber."}
	}
	return []string{
		allowed[language], reasonWords(words, r.Reason, language), todo[language],
		strings.TrimPrefix(r.Reason.String(), "REASON_"),
	}
}

// reasonWords returns the localized explanation of a reason.
func reasonWords(words *people.Renderer, reason consentv1.Reason, language int) string {
	if why, found := ambiguousReasons[reason]; found {
		return why[language]
	}

	answer := &consentv1.Answer{Reason: reason}
	return words.Answer(people.Answer{Usual: answer, Widest: answer}).Why
}

// downloadList sends either the allowed rows, or all rows with their decisions.
func downloadList(r *request, c listCheck, _ *listCheck) error {
	all := r.PathValue("file") == "all"
	isKnownFile := all || r.PathValue("file") == "allowed"
	if c.result == nil || c.result.rows == nil || !isKnownFile {
		return errNotFound
	}

	// The download is served from memory, so verify that the token hasn't been revoked.
	if _, err := callerOf(r.Context(), r.session.client); err != nil {
		return err
	}

	rows := c.result.rows
	words := r.words(0)
	end := rows.output.Extension()
	kind := "text/csv"
	if end == ".xlsx" {
		kind = "application/vnd.openxmlformats-officedocument.spreadsheetml.sheet"
	}
	name := c.fileName + "-" + fileNames[r.PathValue("file")][r.language] + end
	if err := r.download(name, kind, func(io.Writer) error { return nil }); err != nil {
		return err
	}

	if err := rows.write(r.w, all, words, r.language); err != nil {
		r.console.o.Logger.Debug("download ended early", "error", err)
		panic(http.ErrAbortHandler) // a truncated download must not look complete
	}
	return nil
}
