package consenttable

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/lib/dates"
	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// row is a parsed table row.
type row struct {
	id        string
	isSkipped bool // excluded by --skip, or for a placeholder id

	// An absent choice has no permissions.
	granted, withdrawn, unanswered choice
	// revoked has a withdrawal of all the row's permissions for each time in Layout.RevokedAt.
	revoked []choice
}

func (r *row) hasAnswer() bool {
	return len(r.granted.permissions)+len(r.withdrawn.permissions)+len(r.revoked) > 0
}

// idColumn is the index of the id column. noColumn marks a column that isn't in the layout.
const idColumn, noColumn = 0, -1

// rowParser parses the cells of the layout's columns.
type rowParser struct {
	layout *Layout
	policy *policy.Policy
	times  timeParser

	columns []column
	// Column indexes.
	purpose, time, grantedAt, expiresAt, proof int
	revokedAt                                  []int
	answers                                    []answerCell

	purposes map[string][]int // permission indexes by value of the purpose column
	fixed    []int            // the permissions of every row, without a purpose column

	skipsProofs    bool
	untimedOptOuts int // rows with a no whose time column is empty
}

// answerCell describes a yes/no column and the permissions that it applies to. The permissions are
// empty if each row names its own in a purpose column.
type answerCell struct {
	index       int
	permissions []int

	counts [No + 1]int // cells by answer
	empty  int
}

// newRowParser returns a parser for l. The policy must define all of l's permissions.
func newRowParser(l *Layout, pol *policy.Policy) *rowParser {
	p := &rowParser{
		layout:   l,
		policy:   pol,
		purposes: map[string][]int{},
	}

	p.addColumn(l.ID, "--id")
	p.purpose = p.addColumn(l.Purpose, "--purpose")
	p.fixed = p.lookUp(l.Permission)
	for _, c := range l.Answers {
		permissions := p.lookUp(l.permissionOf(c))
		p.fixed = addAll(p.fixed, permissions...)
		p.answers = append(p.answers,
			answerCell{index: p.addColumn(c.Name, "--answer"), permissions: permissions})
	}
	p.time = max(p.addColumn(l.UpdatedAt, "--updated-at"), p.addColumn(l.ChosenAt, "--chosen-at"))
	p.grantedAt = p.addColumn(l.GrantedAt, "--granted-at")
	for _, name := range l.RevokedAt {
		p.revokedAt = append(p.revokedAt, p.addColumn(name, "--revoked-at"))
	}
	p.expiresAt = p.addColumn(l.ExpiresAt, "--expires-at")
	p.proof = p.addColumn(l.ProofColumn, "--proof-column")

	for i, name := range permissionNames(pol.Permissions) {
		p.purposes[name] = []int{i}
	}
	for value, names := range l.Purposes {
		p.purposes[value] = p.lookUp(names...)
	}
	return p
}

func (p *rowParser) addColumn(name, flag string) (index int) {
	if name == "" {
		return noColumn
	}
	zone := dates.NewColumnZone(name, p.layout.Zone)
	p.columns = append(p.columns, column{name: name, flag: flag, zone: zone})
	return len(p.columns) - 1
}

// lookUp returns the indexes of permissions in the policy.
func (p *rowParser) lookUp(names ...string) (permissions []int) {
	for _, name := range names {
		if index := slices.Index(permissionNames(p.policy.Permissions), name); index >= 0 {
			permissions = addAll(permissions, index)
		}
	}
	return permissions
}

// addAll appends permissions to list, skipping duplicates.
func addAll(list []int, permissions ...int) []int {
	for _, permission := range permissions {
		if !slices.Contains(list, permission) {
			list = append(list, permission)
		}
	}
	return list
}

// cellAt returns the trimmed cell at index, or "" for noColumn.
func cellAt(cells []string, index int) string {
	if index == noColumn {
		return ""
	}
	return strings.TrimSpace(cells[index])
}

// timeCell returns the cell at index, and the time zone of its column.
func (p *rowParser) timeCell(cells []string, index int) (string, dates.ColumnZone) {
	if index == noColumn {
		return "", dates.ColumnZone{}
	}
	return textfile.Clean(cellAt(cells, index)), p.columns[index].zone
}

// withColumn annotates a problem with its column's name.
func (p *rowParser) withColumn(index int, found *problem) *problem {
	if index != noColumn {
		found.column = p.columns[index].name
	}
	return found
}

// parse parses a row into r, reusing its slices.
func (p *rowParser) parse(r *row, cells []string) *problem {
	*r = row{
		granted:    choice{permissions: r.granted.permissions[:0]},
		withdrawn:  choice{permissions: r.withdrawn.permissions[:0]},
		unanswered: choice{permissions: r.unanswered.permissions[:0]},
		revoked:    r.revoked[:0],
	}

	permissions, found := p.permissionsOf(cells)
	if found != nil {
		return found
	}
	if r.isSkipped = p.purpose != noColumn && len(permissions) == 0; r.isSkipped {
		return nil
	}

	if r.id, found = parseID(cellAt(cells, idColumn)); found != nil {
		return p.withColumn(idColumn, found)
	}

	if len(p.answers) > 0 {
		found = p.parseAnswers(r, cells, permissions)
	} else {
		found = p.parseGrant(r, cells, permissions)
	}
	if found != nil {
		return found
	}

	if found := p.parseRevocations(r, cells, permissions); found != nil {
		return found
	}
	if len(r.granted.permissions) == 0 {
		return nil
	}
	return cmp.Or(p.parseEnd(&r.granted, cells), p.parseProof(r, cells))
}

// permissionsOf returns a row's permissions from its purpose column or from the layout.
func (p *rowParser) permissionsOf(cells []string) ([]int, *problem) {
	if p.purpose == noColumn {
		return p.fixed, nil
	}

	value := cellAt(cells, p.purpose)
	if isNull(value) {
		value = ""
	}
	permissions, isKnown := p.purposes[value]
	if !isKnown {
		return nil, p.withColumn(p.purpose, &problem{
			what: "unknown purpose " + quote(value),
			remedy: fmt.Sprintf("add --map %s or --skip %s",
				flagValue(value, "="+suggestPermission(p.policy, value)), flagValue(value, "")),
		})
	}
	return permissions, nil
}

// parseAnswers reads the answer columns and their time.
func (p *rowParser) parseAnswers(r *row, cells []string, ofRow []int) *problem {
	for i := range p.answers {
		cell := &p.answers[i]
		text := cellAt(cells, cell.index)
		answer, found := p.layout.parseAnswer(text)
		if found != nil {
			return p.withColumn(cell.index, found)
		}

		cell.counts[answer]++
		if text == "" {
			cell.empty++
		}

		permissions := cell.permissions
		if p.purpose != noColumn {
			permissions = ofRow
		}
		switch answer {
		case Yes:
			r.granted.permissions = addAll(r.granted.permissions, permissions...)
		case No:
			r.withdrawn.permissions = addAll(r.withdrawn.permissions, permissions...)
		case None:
			r.unanswered.permissions = addAll(r.unanswered.permissions, permissions...)
		}
	}
	if !r.hasAnswer() {
		return nil
	}

	at, found := p.times.parse(p.timeCell(cells, p.time))
	if found != nil {
		return p.withColumn(p.time, found)
	}
	r.granted.isUndated = p.layout.ChosenAt == "" || at.isZero()

	if at.isZero() {
		at = p.layout.At
		if p.time != noColumn && len(r.withdrawn.permissions) > 0 {
			p.untimedOptOuts++
		}
	}
	if at.isZero() {
		return p.withColumn(p.time, &problem{what: "missing time", remedy: p.layout.timeRemedy()})
	}
	r.granted.at, r.withdrawn.at = at.Earliest, at.Latest
	return nil
}

// parseGrant reads the time of the consent in a table without answer columns.
func (p *rowParser) parseGrant(r *row, cells []string, ofRow []int) *problem {
	at, found := p.times.parse(p.timeCell(cells, p.grantedAt))
	switch {
	case found != nil:
		return p.withColumn(p.grantedAt, found)
	case at.isZero():
		r.unanswered.permissions = addAll(r.unanswered.permissions, ofRow...)
	default:
		r.granted.permissions = addAll(r.granted.permissions, ofRow...)
		r.granted.at = at.Earliest
	}
	return nil
}

// parseRevocations reads the times at which a row's permissions were withdrawn. That includes the
// unanswered permissions, which a legitimate interest would allow for a deleted account.
func (p *rowParser) parseRevocations(r *row, cells []string, ofRow []int) *problem {
	for _, index := range p.revokedAt {
		at, found := p.times.parse(p.timeCell(cells, index))
		if found != nil {
			return p.withColumn(index, found)
		}
		if !at.isZero() {
			r.revoked = append(r.revoked, choice{permissions: ofRow, at: at.Latest})
		}
	}
	if len(r.revoked) == 0 {
		return nil
	}

	// A row's last change is never before its revocation, so it doesn't show a renewed consent.
	if r.granted.isUndated {
		r.granted.permissions = r.granted.permissions[:0]
	}
	r.unanswered.permissions = r.unanswered.permissions[:0]
	return nil
}

// parseEnd reads the end of a consent. The server requires it to be after the consent's time.
func (p *rowParser) parseEnd(granted *choice, cells []string) *problem {
	end, found := p.times.parseAny(p.timeCell(cells, p.expiresAt))
	if found != nil {
		return p.withColumn(p.expiresAt, found)
	}
	if end.isZero() || end.Earliest.After(event.MaxTime.Std()) {
		return nil
	}

	granted.expires = consent.TimeOf(end.Earliest)
	switch given := consent.TimeOf(granted.at); {
	case given < granted.expires:
	case granted.isUndated:
		// The row changed after the consent had ended, so the end is the closer upper bound.
		granted.at = (granted.expires - 1).Std()
	case given <= consent.TimeOf(end.Latest):
		granted.expires = given + 1
	default:
		return p.withColumn(p.expiresAt, &problem{
			what:   "the consent ends before it was given",
			remedy: "correct the time flags, or export the row as a no",
		})
	}
	return nil
}

// maxProofBytes is the API limit on the size of a proof reference.
const maxProofBytes = 512

// parseProof reads the proof of a consent.
func (p *rowParser) parseProof(r *row, cells []string) *problem {
	if p.skipsProofs {
		return nil
	}

	if cell := cellAt(cells, p.proof); !isNull(cell) {
		r.granted.proof = cell
	}
	if len(r.granted.proof) > maxProofBytes {
		return p.withColumn(p.proof, &problem{
			what:   "invalid proof",
			remedy: fmt.Sprintf("export a reference of at most %d bytes", maxProofBytes),
		})
	}

	return p.checkEvidence(r)
}

// checkEvidence rejects a consent that lacks evidence required by the policy. Importing it again
// with the evidence wouldn't fix it, because the server would ignore it as a replay.
func (p *rowParser) checkEvidence(r *row) *problem {
	evidence := &p.layout.Evidence
	hasReference := r.granted.proof != "" || evidence.Proof != ""
	isProven := evidence.Method != 0 && evidence.Source != "" && hasReference

	for _, index := range r.granted.permissions {
		switch permission := &p.policy.Permissions[index]; {
		case permission.ProofRequired && !isProven:
			return &problem{
				what:   "the policy requires a proof of each consent",
				remedy: evidence.missingFlags(),
			}
		case permission.NoticeMin > 0 && evidence.NoticeVersion == 0:
			return &problem{
				what:   "the policy requires the notice version of each consent",
				remedy: "add --notice-version N, with the oldest version that these people saw",
			}
		}
	}
	return nil
}
