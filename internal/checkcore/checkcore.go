// Package checkcore implements the check logic that replicas, sidecars and the SDK share, so that an
// opt-out has the same effect in all of them.
package checkcore

// Limits of the API.
const (
	// MaxAliases is the maximum number of aliases in a check or a link event.
	MaxAliases = 7
	// MaxPermissions is the maximum number of permissions in a check.
	MaxPermissions = 64
	// MaxQuestions is the maximum number of checks in a batch.
	MaxQuestions = 10_000
)

// MaxListIDs is the size up to which a batch or a whole segment is a small list: online traffic,
// such as the candidates of a ranking service. A small list fills caches, and doesn't wait behind
// jobs. The limit is below the 5,000 ids of a job's chunk.
const MaxListIDs = 2_000
