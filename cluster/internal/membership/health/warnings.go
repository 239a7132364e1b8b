package health

import (
	"fmt"
	"iter"
	"sync"
)

// Warnings holds the warnings that a replica shows in the cluster status, by topic. The zero value
// is empty. It is safe for concurrent use.
type Warnings struct{ texts sync.Map }

// Show adds a warning, or replaces its text. It reports whether the topic is new.
func (w *Warnings) Show(topic, text string) (isNew bool) {
	_, wasShown := w.texts.Swap(topic, text)
	return !wasShown
}

// ShowOnce is like Show, but doesn't replace an existing warning.
func (w *Warnings) ShowOnce(topic, text string) (isNew bool) {
	_, wasShown := w.texts.LoadOrStore(topic, text)
	return !wasShown
}

// End removes a warning, and reports whether it was shown.
func (w *Warnings) End(topic string) (wasShown bool) {
	_, wasShown = w.texts.LoadAndDelete(topic)
	return wasShown
}

// Clear removes all warnings.
func (w *Warnings) Clear() { w.texts.Clear() }

// Text returns the text of a warning, or an empty string if it isn't shown.
func (w *Warnings) Text(topic string) string {
	value, _ := w.texts.Load(topic)
	text, _ := value.(string)
	return text
}

// All returns the topic and the text of each warning, in any order.
func (w *Warnings) All() iter.Seq2[string, string] {
	return func(yield func(topic, text string) bool) {
		w.texts.Range(func(topic, text any) bool {
			return yield(fmt.Sprint(topic), fmt.Sprint(text))
		})
	}
}
