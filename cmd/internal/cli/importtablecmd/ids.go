package importtablecmd

import (
	"fmt"

	"github.com/consentd/consentd/internal/lib/wording"
)

// placeholderIDs returns an error that names the opt-outs under a placeholder id, or nil. Like
// doubtfulIDs, it fails the command only after the work is done.
func (j *job) placeholderIDs() error {
	if j.table.LostOptOuts == 0 {
		return nil
	}

	outcome := ""
	if j.out.OptOuts != nil {
		outcome = "the other rows were written, but "
	}
	return fmt.Errorf("%sthe opt-out applies to nobody in %s:%s",
		outcome, wording.CountOf(j.table.LostOptOuts, "row"), j.table.Losses)
}

// doubtfulIDs returns an error that names the rows whose ids may be damaged, or nil. It fails the
// command only after the work is done, because the ids may be real, and the other rows' opt-outs
// must not wait for them.
func (j *job) doubtfulIDs() error {
	if j.table.DoubtfulRows == 0 {
		return nil
	}

	outcome, remedy := "", "correct the export"
	if j.out.OptOuts != nil {
		outcome = "the rows were written, but "
	}
	if j.out.Number != 0 {
		remedy += fmt.Sprintf(", import it with another --proof, and then undo this import with "+
			"--undo %d, and any earlier import of this export", j.out.Number)
	}
	return fmt.Errorf("%sthe id may be damaged in %s, and an opt-out under a damaged id misses "+
		"its person:%s\nIf your application uses these ids as spelled, add --literal-ids. "+
		"Otherwise %s",
		outcome, wording.CountOf(j.table.DoubtfulRows, "row"), j.table.Doubts, remedy)
}
