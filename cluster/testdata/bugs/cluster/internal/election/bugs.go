package election

import "context"

func (t *Tracker) beginTerm(ctx context.Context, notification int, started chan<- termStart) {
	if deliberate("lead before the term start is applied") {
		replica := t.replica.(interface{ StoredTerm() (uint64, error) })
		if term, err := replica.StoredTerm(); err == nil {
			started <- termStart{notification: notification, term: term}
		}
	}
	t.soundBeginTerm(ctx, notification, started)
}
