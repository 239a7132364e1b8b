package listaudit

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/consentd/consentd/lists"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// Columns returns the names of the columns that a Writer adds to a list.
func Columns() []string {
	return []string{
		"decision", "reason", "basis", "obligations", "failed_conditions", "remedy", "advice",
	}
}

// Writer writes a list back: either all rows with Columns added, or only the allowed rows.
type Writer struct {
	out         *lists.Writer
	allowedOnly bool
}

// NewWriter returns a writer for all rows, which must come from an Auditor with Options.Detailed.
// Spreadsheet formulas in the list's cells are escaped.
func NewWriter(w io.Writer, list *lists.Reader) (*Writer, error) {
	out, err := lists.NewWriter(w, list, Columns()...)
	return &Writer{out: out}, err
}

// NewAllowedWriter returns a writer that outputs only allowed rows, and skips duplicates (see
// Options.EveryRow). It formats cells like lists.NewCopyWriter.
func NewAllowedWriter(w io.Writer, list *lists.Reader) (*Writer, error) {
	out, err := lists.NewCopyWriter(w, list)
	return &Writer{out: out, allowedOnly: true}, err
}

// Write writes a row, unless the writer filters it out. It returns lists.ErrUnsplit for a row that
// couldn't be split into columns.
func (w *Writer) Write(row *Row) error {
	switch {
	case !w.allowedOnly:
		return w.out.Write(row.Row, row.cells()...)
	case row.Duplicate || !row.IsAllowed():
		return nil
	}
	return w.out.Write(row.Row)
}

// Flush writes the buffered data. Call it after the last row.
func (w *Writer) Flush() error { return w.out.Flush() }

// separator separates several values in a cell.
const separator = "; "

// cells returns the row's values, one per entry in Columns. Allowed rows have no remedy or advice.
func (r *Row) cells() []string {
	if r.Rejected != nil {
		return []string{"REJECTED", "", "", "", "", "", r.Rejected.Error()}
	}

	answer := r.Answer.GetAnswer()
	basis := ""
	if answer.GetBasis() != consentv1.Basis_BASIS_UNSPECIFIED {
		basis = strings.TrimPrefix(answer.GetBasis().String(), "BASIS_")
	}

	var obligations, failed, remedies, advice []string
	for _, o := range answer.GetObligations() {
		obligations = append(obligations, strings.TrimPrefix(o.String(), "OBLIGATION_"))
	}
	for _, condition := range r.Answer.GetFailed() {
		reason := strings.TrimPrefix(condition.GetReason().String(), "REASON_")
		failed = append(failed, fmt.Sprintf("%s: %s", reason, condition.GetDetail()))
		remedy := strings.TrimPrefix(condition.GetRemedy().String(), "REMEDY_")
		remedies = appendUnique(remedies, remedy)
		advice = appendUnique(advice, condition.GetAdvice())
	}

	decision := "DENY"
	if r.IsAllowed() {
		decision = "ALLOW"
		remedies, advice = nil, nil
	}
	if r.Duplicate {
		advice = append(advice, "duplicate of a row before")
	}
	return []string{
		decision, r.Reason(), basis, strings.Join(obligations, separator),
		strings.Join(failed, separator), strings.Join(remedies, separator),
		strings.Join(advice, separator),
	}
}

func appendUnique(list []string, text string) []string {
	if text == "" || slices.Contains(list, text) {
		return list
	}
	return append(list, text)
}
