// Package answers has the rules by which records become answers. Replicas, sidecars and the SDK
// share them, so that no opt-out applies in one of them and is lost in another.
package answers

// Limits of the API.
const (
	// MaxFurtherIDs limits the ids of a question besides its subject, and of an event that links.
	MaxFurtherIDs = 7
	// MaxPermissions limits the permissions of a question.
	MaxPermissions = 64
	// MaxQuestions limits the questions of a batch.
	MaxQuestions = 10_000
)

// MaxListIDs is the size up to which a batch or a whole segment is a small list: online traffic,
// such as the candidates of a ranking service. A small list fills caches, and doesn't wait behind
// jobs. The limit is below the 5,000 ids of a job's chunk.
const MaxListIDs = 2_000
