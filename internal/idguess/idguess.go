// Package idguess lets a command accept a guessed id column with a warning, if no record shows
// whether the guess is right. Callers without a Warner fail closed instead.
package idguess

import "context"

// Warner shows warnings to the user.
type Warner interface {
	// WarnGuess reports that the ids of a file are read from a column, although other columns are
	// plausible too.
	WarnGuess(file, column string, others []string)
}

type contextKey struct{}

// WithWarner returns a context that passes a Warner to the lists package.
func WithWarner(ctx context.Context, w Warner) context.Context {
	return context.WithValue(ctx, contextKey{}, w)
}

// WarnerFrom returns the Warner of a context, or nil.
func WarnerFrom(ctx context.Context) Warner {
	w, _ := ctx.Value(contextKey{}).(Warner)
	return w
}
