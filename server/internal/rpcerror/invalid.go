package rpcerror

import (
	"errors"
	"fmt"

	"github.com/consentd/consentd/internal/rules/event"
)

// maxViolations is the maximum number of invalid fields listed in one response.
const maxViolations = 100

// InvalidError lists the invalid fields of a request. The zero value is an empty list.
type InvalidError struct {
	violations []*violation
	omitted    int // the number of violations beyond maxViolations
}

// Invalid returns an *InvalidError for one field. The description must not contain a subject's id.
func Invalid(field, format string, args ...any) error {
	only := &violation{Field: field, Description: fmt.Sprintf(format, args...)}
	return &InvalidError{violations: []*violation{only}}
}

func (e *InvalidError) Error() string {
	first := e.violations[0]
	return fmt.Sprintf("%s: %s", first.GetField(), first.GetDescription())
}

// HasViolations reports whether any field violations have been added.
func (e *InvalidError) HasViolations() bool { return len(e.violations) > 0 }

// Add appends err's field violations, prefixing their paths with part, such as "events[3]". It
// returns false if err is neither an *InvalidError nor a *event.EventError.
func (e *InvalidError) Add(part string, err error) bool {
	if ev, ok := errors.AsType[*event.EventError](err); ok {
		err = Invalid(ev.Field, "%s", ev.Message)
	}
	ofPart, ok := errors.AsType[*InvalidError](err)
	if !ok {
		return false
	}

	e.omitted += ofPart.omitted
	for _, v := range ofPart.violations {
		if len(e.violations) == maxViolations {
			e.omitted++
			continue
		}
		e.violations = append(e.violations, &violation{
			Field:       part + "." + v.GetField(),
			Description: v.GetDescription(),
		})
	}
	return true
}

// PrefixField prepends part to the field paths in a validation error. It returns other errors
// unchanged.
func PrefixField(part string, err error) error {
	var prefixed InvalidError
	if prefixed.Add(part, err) {
		return &prefixed
	}
	return err
}

// RenameFields changes the field paths in a validation error, and drops the violations that then
// repeat an earlier one. It returns other errors unchanged.
func RenameFields(err error, rename func(field string) string) error {
	invalid, ok := errors.AsType[*InvalidError](err)
	if !ok {
		return err
	}

	renamed := new(InvalidError)
	seen := map[[2]string]bool{}
	for _, v := range invalid.violations {
		field := rename(v.GetField())
		if key := [2]string{field, v.GetDescription()}; !seen[key] {
			seen[key] = true
			renamed.violations = append(renamed.violations,
				&violation{Field: field, Description: v.GetDescription()})
		}
	}
	return renamed
}
