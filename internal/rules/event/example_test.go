package event_test

import (
	"fmt"

	"github.com/consentd/consentd/internal/rules/event"
)

func ExampleValidate() {
	fmt.Println(event.Validate(event.Event{Kind: event.Granted}))
	fmt.Println(event.Validate(event.Event{Kind: event.Withdrawn}))
	// Output:
	// scope.permissions: granted requires at least one permission: set scope.permissions
	// <nil>
}

func ExampleAppendEvent() {
	data := event.AppendEvent(nil, event.Event{Kind: event.Erased, OccurredAt: 10})
	e, err := event.DecodeEvent(data)
	fmt.Println(len(data), "bytes:", e.Kind, "at", e.OccurredAt, err)
	// Output: 4 bytes: erased at 1970-01-01T00:00:00.01Z <nil>
}
