package consenttable

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/dates"
)

// row is the meaning of one row of a table.
type row struct {
	file   string
	line   int
	number uint64 // for the server: see package rownumber

	id        string
	isSkipped bool // by its purpose; the other cells aren't read then

	granted, withdrawn, unanswered []*consent.Permission
	grantedAt, withdrawnAt         time.Time
	// isUndated is set if grantedAt is only the latest time at which the consent may have been given.
	isUndated bool
	proof     string // from the proof column
}

// idColumn is the index of the id among the columns. Columns that a layout lacks have noColumn.
const idColumn, noColumn = 0, -1

// rowParser turns the named cells of a row into its meaning.
type rowParser struct {
	layout *Layout
	policy *consent.Policy
	times  timeParser

	columns []column
	// The indexes of the columns.
	purpose, time, grantedAt, revokedAt, proof int
	answers                                    []answerCell

	purposes map[string][]*consent.Permission // by the values of the purpose column
	fixed    []*consent.Permission            // of Layout.Permission
}

// answerCell is an answer column, with its permission unless the row decides.
type answerCell struct {
	index       int
	permissions []*consent.Permission
}

// newRowParser returns the parser of a layout whose permissions are all in the policy.
func newRowParser(l *Layout, policy *consent.Policy, now time.Time) *rowParser {
	p := &rowParser{
		layout: l, policy: policy, purposes: map[string][]*consent.Permission{},
		times: timeParser{dates: dates.NewColumn(dates.UnknownOrder), zone: l.Zone, now: now},
	}

	p.addColumn(l.ID, "--id")
	p.purpose = p.addColumn(l.Purpose, "--purpose")
	for _, c := range l.Answers {
		p.answers = append(p.answers,
			answerCell{p.addColumn(c.Name, "--answer"), p.lookUp(l.permissionOf(c))})
	}
	p.time = max(p.addColumn(l.UpdatedAt, "--updated-at"), p.addColumn(l.ChosenAt, "--chosen-at"))
	p.grantedAt = p.addColumn(l.GrantedAt, "--granted-at")
	p.revokedAt = p.addColumn(l.RevokedAt, "--revoked-at")
	p.proof = p.addColumn(l.ProofColumn, "--proof-column")

	p.fixed = p.lookUp(l.Permission)
	for _, name := range permissionNames(policy) {
		p.purposes[name] = p.lookUp(name)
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
	p.columns = append(p.columns, column{name: name, flag: flag})
	return len(p.columns) - 1
}

func (p *rowParser) lookUp(names ...string) (permissions []*consent.Permission) {
	for _, name := range names {
		if permission := p.policy.Permission(name); permission != nil {
			permissions = addAll(permissions, permission)
		}
	}
	return permissions
}

// addAll appends the permissions that a list doesn't have yet.
func addAll(list []*consent.Permission, permissions ...*consent.Permission) []*consent.Permission {
	for _, permission := range permissions {
		if !slices.Contains(list, permission) {
			list = append(list, permission)
		}
	}
	return list
}

// cellAt returns a cell without its padding, or "" for noColumn.
func cellAt(cells []string, index int) string {
	if index == noColumn {
		return ""
	}
	return strings.TrimSpace(cells[index])
}

// in returns a problem with the name of its column.
func (p *rowParser) in(index int, found *problem) *problem {
	if index != noColumn {
		found.column = p.columns[index].name
	}
	return found
}

// parse overwrites r with the meaning of a row, and reuses its slices.
func (p *rowParser) parse(r *row, cells []string) *problem {
	*r = row{granted: r.granted[:0], withdrawn: r.withdrawn[:0], unanswered: r.unanswered[:0]}

	permissions, found := p.permissionsOf(cells)
	if found != nil {
		return found
	}
	if r.isSkipped = p.purpose != noColumn && len(permissions) == 0; r.isSkipped {
		return nil
	}

	if r.id, found = parseID(cellAt(cells, idColumn)); found != nil {
		return p.in(idColumn, found)
	}

	if len(p.answers) > 0 {
		found = p.parseAnswers(r, cells, permissions)
	} else {
		found = p.parseTimestamps(r, cells, permissions)
	}
	if found != nil {
		return found
	}
	return p.parseProof(r, cells)
}

// permissionsOf returns the permissions that a row is about as a whole.
func (p *rowParser) permissionsOf(cells []string) ([]*consent.Permission, *problem) {
	if p.purpose == noColumn {
		return p.fixed, nil
	}

	value := cellAt(cells, p.purpose)
	if isNull(value) {
		value = ""
	}
	permissions, isKnown := p.purposes[value]
	if !isKnown {
		return nil, p.in(p.purpose, &problem{
			what: "unknown purpose " + quote(value),
			remedy: fmt.Sprintf("add --map %s or --skip %s",
				flagValue(value, "="+suggestPermission(p.policy, value)), flagValue(value, "")),
		})
	}
	return permissions, nil
}

// parseAnswers reads the answer columns and their time.
func (p *rowParser) parseAnswers(r *row, cells []string, ofRow []*consent.Permission) *problem {
	for _, cell := range p.answers {
		answer, found := p.layout.parseAnswer(cellAt(cells, cell.index))
		if found != nil {
			return p.in(cell.index, found)
		}

		permissions := cell.permissions
		if p.purpose != noColumn {
			permissions = ofRow
		}
		switch answer {
		case Yes:
			r.granted = addAll(r.granted, permissions...)
		case No:
			r.withdrawn = addAll(r.withdrawn, permissions...)
		case None:
			r.unanswered = addAll(r.unanswered, permissions...)
		}
	}
	if len(r.granted)+len(r.withdrawn) == 0 {
		return nil
	}

	at, found := p.times.parse(cellAt(cells, p.time))
	if found != nil {
		return p.in(p.time, found)
	}
	r.isUndated = p.layout.ChosenAt == "" || at.isZero()

	if at.isZero() {
		at = p.layout.At
	}
	if at.isZero() {
		return p.in(p.time, &problem{
			what: "missing time", remedy: "give the time of the export with --at",
		})
	}
	r.grantedAt, r.withdrawnAt = at.Earliest, at.Latest
	return nil
}

// parseTimestamps reads the times of a consent and of its withdrawal. The later one decides.
func (p *rowParser) parseTimestamps(r *row, cells []string, ofRow []*consent.Permission) *problem {
	granted, found := p.times.parse(cellAt(cells, p.grantedAt))
	if found != nil {
		return p.in(p.grantedAt, found)
	}
	revoked, found := p.times.parse(cellAt(cells, p.revokedAt))
	if found != nil {
		return p.in(p.revokedAt, found)
	}

	if !granted.isZero() {
		r.granted, r.grantedAt = addAll(r.granted, ofRow...), granted.Earliest
	}
	if !revoked.isZero() {
		r.withdrawn, r.withdrawnAt = addAll(r.withdrawn, ofRow...), revoked.Latest
	}
	if granted.isZero() && revoked.isZero() {
		r.unanswered = addAll(r.unanswered, ofRow...)
	}
	return nil
}

// maxProofBytes is the API's limit for the reference of a proof.
const maxProofBytes = 512

// parseProof reads the proof of a consent. It rejects a consent that would be denied as UNPROVEN.
func (p *rowParser) parseProof(r *row, cells []string) *problem {
	if len(r.granted) == 0 {
		return nil
	}

	if cell := cellAt(cells, p.proof); !isNull(cell) {
		r.proof = cell
	}
	if len(r.proof) > maxProofBytes || !utf8.ValidString(r.proof) {
		return p.in(p.proof, &problem{
			what:   "invalid proof",
			remedy: fmt.Sprintf("export a reference of at most %d bytes in UTF-8", maxProofBytes),
		})
	}

	evidence := &p.layout.Evidence
	isProven := evidence.Method != 0 && evidence.Source != "" && cmp.Or(r.proof, evidence.Proof) != ""
	needsProof := func(permission *consent.Permission) bool { return permission.ProofRequired }
	if !isProven && slices.ContainsFunc(r.granted, needsProof) {
		return p.in(p.proof, &problem{
			what: "the policy requires a proof for this consent", remedy: evidence.missingFlags(),
		})
	}
	return nil
}
