package consenttable

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/internal/lib/suggest"
	"github.com/consentd/consentd/internal/lib/wording"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/lists"
)

// Layout describes a table's columns. Each field is set by the flag of the same name. An empty
// column name means that the table has no such column.
type Layout struct {
	ID string
	// LiteralIDs declares that the application uses the ids as spelled, so none is doubtful.
	LiteralIDs bool

	Answers []AnswerColumn
	// Values maps lowercase cell values to answers, replacing the built-in meanings. The keys true
	// and false cover every spelling that BooleanOf knows, unless that spelling has its own key.
	Values map[string]Answer
	// Empty is the declared meaning of an empty answer cell, or nil.
	Empty *Answer

	Purpose string
	// Purposes maps purpose column values to permissions. Values mapped to an empty list are
	// skipped. Unmapped values must be permission names.
	Purposes map[string][]string
	// Permission applies to all rows if the table has no purpose column.
	Permission string

	// UpdatedAt is the column for a row's modification time. ChosenAt is the column for the time
	// the person consented or opted out.
	UpdatedAt, ChosenAt string
	// GrantedAt is the column for the time of a consent, as an alternative to Answers.
	GrantedAt string
	// RevokedAt has the columns for times at which all of a row's permissions were withdrawn.
	RevokedAt []string
	ExpiresAt string // the column for the end of a row's consents
	// At is the default modification time for rows without a time.
	At   Interval
	Zone *time.Location // default time zone; if nil, times must specify one

	ProofColumn string
	Evidence    Evidence
	Confirmed   bool // all consents are confirmed by a double opt-in
}

// AnswerColumn is a column of yes/no values.
type AnswerColumn struct {
	Name string
	// Permission is the permission that the yes or no refers to. It defaults to the column name,
	// but is empty if Layout.Purpose or Layout.Permission supplies it.
	Permission string
}

// Validate returns an error if the flags are incomplete, ambiguous or contradict each other.
func (l *Layout) Validate() error {
	hasAnswers := len(l.Answers) > 0
	hasTimestamps := l.GrantedAt != "" || (len(l.RevokedAt) > 0 && !hasAnswers)
	hasTimeColumn := l.UpdatedAt != "" || l.ChosenAt != ""
	hasRowPermission := l.Purpose != "" || l.Permission != ""

	switch {
	case l.ID == "":
		return errors.New("missing --id: specify the id column")
	case !hasAnswers && !hasTimestamps:
		return errors.New("missing --answer: specify the yes/no consent columns, or use " +
			"--granted-at and --revoked-at")
	case hasTimestamps && hasAnswers:
		return errors.New("--granted-at and --answer can't be combined: use --chosen-at for the " +
			"time of the answer")
	case hasTimestamps && (hasTimeColumn || l.Values != nil || l.Empty != nil || !l.At.isZero()):
		return errors.New("--value, --updated-at, --chosen-at and --at require --answer")
	case l.ExpiresAt != "" && !hasAnswers && l.GrantedAt == "":
		return errors.New("--expires-at requires --answer or --granted-at")
	case hasTimestamps && !hasRowPermission:
		return errors.New("missing --purpose: specify the purpose column, or set --permission if " +
			"all rows are for one permission")

	case l.UpdatedAt != "" && l.ChosenAt != "":
		return errors.New("--updated-at and --chosen-at can't be combined: use --chosen-at if " +
			"the table has the time of each answer")
	case hasAnswers && !hasTimeColumn && l.At.isZero():
		return errors.New("missing time column: use --chosen-at for the time of the answer, or " +
			"--updated-at for the row's last change. If the table has neither, and isn't a " +
			"log, set --at to the export time")

	case l.Purpose != "" && l.Permission != "":
		return errors.New("--purpose and --permission can't be combined: to import only some " +
			"purposes, --skip the others")
	case l.Purpose == "" && l.Purposes != nil:
		return errors.New("--map and --skip require --purpose: to map a column, use " +
			"--answer COLUMN=PERMISSION")
	case hasRowPermission && hasAnswers && (len(l.Answers) > 1 || l.Answers[0].Permission != ""):
		return errors.New("--purpose and --permission require a single --answer without " +
			"=PERMISSION")
	}
	return l.checkNegativeNames()
}

// checkNegativeNames returns an error if a true or a time would be taken for a consent, although
// the name of its column or purpose says the opposite.
func (l *Layout) checkNegativeNames() error {
	if l.Values != nil || !l.hasConsents() {
		return nil
	}

	remedy := "If true is an opt-out, import it separately with --value true=no --value " +
		"false=none. If true is a consent, add --value true=yes --value false=no"
	if l.GrantedAt != "" {
		remedy = "If its times are opt-outs, import it separately with --revoked-at instead of " +
			"--granted-at. If they are consents, rename it in the export"
	}

	for _, column := range append([]AnswerColumn{{Name: l.GrantedAt}}, l.Answers...) {
		if lists.IsNegativeName(column.Name, l.permissionOf(column)) {
			return fmt.Errorf("ambiguous column %q: its name suggests an opt-out. %s",
				column.Name, remedy)
		}
	}
	for _, value := range slices.Sorted(maps.Keys(l.Purposes)) {
		for _, permission := range l.Purposes[value] {
			if lists.IsNegativeName(value, permission) {
				return fmt.Errorf("ambiguous purpose %q: its name suggests an opt-out. %s",
					value, remedy)
			}
		}
	}
	return nil
}

// hasConsents reports whether a row can state a consent. Otherwise the table lists only opt-outs.
func (l *Layout) hasConsents() bool {
	if l.Values != nil {
		return slices.Contains(slices.Collect(maps.Values(l.Values)), Yes)
	}
	return len(l.Answers) > 0 || l.GrantedAt != ""
}

// timeRemedy returns the remedy for an answer without a time. It omits --at if the table may be a
// log, in which an old no with the export time would cancel a later yes.
func (l *Layout) timeRemedy() string {
	const remedy = "export a time that puts the row in the right order, such as " +
		"coalesce(COLUMN, '2020-01-01') if it is older than all dated rows"
	if l.ChosenAt != "" || l.Purpose != "" {
		return remedy
	}
	return remedy + ". If each person has only one row, set --at to the export time"
}

// unknownPermission returns an error if the policy doesn't define the named permission. remedy
// formats the corrected flag for a suggested permission.
func unknownPermission(pol *policy.Policy, name string, remedy func(string) string) error {
	if pol.Permission(name) != nil {
		return nil
	}
	return fmt.Errorf("unknown permission %q: use %s. The policy has: %s", name,
		remedy(suggestPermission(pol, name)), strings.Join(permissionNames(pol.Declared()), ", "))
}

// CheckPermissions returns an error if the layout names a permission that the policy lacks.
func (l *Layout) CheckPermissions(pol *policy.Policy) error {
	var errs []error
	if l.Permission != "" {
		errs = append(errs, unknownPermission(pol, l.Permission, func(meant string) string {
			return "--permission " + meant
		}))
	}

	for _, column := range l.Answers {
		if name := l.permissionOf(column); name != "" && l.Permission == "" {
			errs = append(errs, unknownPermission(pol, name, func(meant string) string {
				return "--answer " + wording.ShellQuote(column.Name+"="+meant)
			}))
		}
	}

	for _, value := range slices.Sorted(maps.Keys(l.Purposes)) {
		for _, name := range l.Purposes[value] {
			errs = append(errs, unknownPermission(pol, name, func(meant string) string {
				return "--map " + wording.ShellQuote(value+"="+meant)
			}))
		}
	}
	return errors.Join(errs...)
}

// permissionOf returns an answer column's permission, or "" if it comes from the purpose column.
func (l *Layout) permissionOf(column AnswerColumn) string {
	switch {
	case l.Purpose != "":
		return ""
	case l.Permission != "":
		return l.Permission
	case column.Permission != "":
		return column.Permission
	}
	return column.Name
}

func permissionNames(permissions []policy.Permission) []string {
	names := make([]string, len(permissions))
	for i := range permissions {
		names[i] = permissions[i].Name
	}
	return names
}

// suggestPermission returns the closest matching permission, or a placeholder, for use in error
// messages.
func suggestPermission(pol *policy.Policy, name string) string {
	for i := range pol.Declared() {
		if p := &pol.Permissions[i]; strings.EqualFold(p.Purpose, name) {
			return p.Name
		}
	}
	if nearest := suggest.Nearest(name, permissionNames(pol.Declared())); nearest != "" {
		return nearest
	}
	return "PERMISSION"
}
