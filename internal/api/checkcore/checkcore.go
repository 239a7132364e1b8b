// Package checkcore implements the check logic that replicas, sidecars and the SDK share, so that
// an opt-out has the same effect in all of them.
package checkcore

import "fmt"

// Limits of the API.
const (
	// MaxAliases is the maximum number of aliases in a check or a link event.
	MaxAliases = 7
	// MaxPermissions is the maximum number of permissions in a check.
	MaxPermissions = 64
	// MaxQuestions is the maximum number of checks in a batch.
	MaxQuestions = 10_000
	// MaxPersonAliases is the maximum number of aliases that the rows of a list may give one id.
	// They fill one batch.
	MaxPersonAliases = MaxQuestions * MaxAliases
	// MaxWriteEvents is the maximum number of events in a write. It is enough for a person's whole
	// history.
	MaxWriteEvents = 5_000
)

// MaxListIDs is the maximum size of a batch or segment that is treated as online traffic (a "small
// list"), such as a ranking service's candidates. Small lists fill caches, and don't queue behind
// bulk jobs. The limit is below the 5,000 ids that bulk jobs send per chunk.
const MaxListIDs = 2_000

// ErrTooManyAliases rejects the rows of an id whose aliases exceed MaxPersonAliases.
var ErrTooManyAliases = fmt.Errorf("the id has over %d aliases, so it can't be checked: remove "+
	"the rows of shared ids such as \"guest\"", MaxPersonAliases)
