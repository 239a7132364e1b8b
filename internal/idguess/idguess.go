// Package idguess lets a command warn and continue when an auto-detected id column can't be
// confirmed against stored records. Callers without a Warner fail closed instead.
package idguess

import "context"

// Warner shows warnings to the user.
type Warner interface {
	// WarnGuess warns that column was chosen as the file's id column. others lists the remaining
	// candidates.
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
