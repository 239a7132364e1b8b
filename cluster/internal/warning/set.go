// Package warning collects the warnings that a replica shows in the cluster's status.
package warning

import (
	"fmt"
	"iter"
	"sync"
)

// Set holds the text of each warning, by topic. The zero value is empty. It is safe for concurrent
// use.
type Set struct{ texts sync.Map }

// Show adds a warning, or replaces its text. It reports whether the topic is new.
func (s *Set) Show(topic, text string) (isNew bool) {
	_, wasShown := s.texts.Swap(topic, text)
	return !wasShown
}

// ShowOnce is like Show, but keeps the text of a topic that isn't new.
func (s *Set) ShowOnce(topic, text string) (isNew bool) {
	_, wasShown := s.texts.LoadOrStore(topic, text)
	return !wasShown
}

// End removes a warning, and reports whether it was shown.
func (s *Set) End(topic string) (wasShown bool) {
	_, wasShown = s.texts.LoadAndDelete(topic)
	return wasShown
}

// Clear removes all warnings.
func (s *Set) Clear() { s.texts.Clear() }

// Text returns the text of a warning, or an empty string if it isn't shown.
func (s *Set) Text(topic string) string {
	value, _ := s.texts.Load(topic)
	text, _ := value.(string)
	return text
}

// All returns the topic and the text of each warning, in any order.
func (s *Set) All() iter.Seq2[string, string] {
	return func(yield func(topic, text string) bool) {
		s.texts.Range(func(topic, text any) bool {
			return yield(fmt.Sprint(topic), fmt.Sprint(text))
		})
	}
}
