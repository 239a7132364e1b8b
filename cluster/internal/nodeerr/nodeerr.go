// Package nodeerr provides error helpers for the components of a replica.
package nodeerr

import (
	"errors"
	"fmt"
	"slices"

	"github.com/consentd/consentd/consent"
)

// IsAny reports whether err matches any of the targets.
func IsAny(err error, targets ...error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}

// Refuse returns a consent.ErrMembership that explains why a membership change was rejected.
func Refuse(format string, args ...any) error {
	return fmt.Errorf("%w: "+format, append([]any{consent.ErrMembership}, args...)...)
}
