package event

import (
	"iter"

	"github.com/consentd/consentd/consent"
)

// MidnightForms yields a file's blocking event with the times that its row got when a midnight
// didn't yet end its day. It yields nothing unless the event may come from such a row.
//
// Anna's row says 00:00:00, and her opt-out was imported with that time, and then retracted. The
// same row now means the end of that day, but must stay retracted.
func (e *Event) MidnightForms() iter.Seq[Event] {
	const minute, hour = 60_000, 3_600_000 // in milliseconds

	return func(yield func(Event) bool) {
		form := *e
		switch {
		case e.Undated || !e.IsDenial():
		case e.OccurredAt%(24*hour) == 1: // an exact time that was moved off midnight
			form.OccurredAt--
			yield(form)
		case (e.OccurredAt+1)%(15*minute) == 0: // the end of a day in some zone
			for length := consent.Time(23 * hour); length <= 25*hour; length += hour {
				for _, precision := range [...]consent.Time{1, minute} {
					form.OccurredAt = e.OccurredAt - length + precision
					if !yield(form) {
						return
					}
				}
			}
		}
	}
}
