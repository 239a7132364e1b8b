package policytestcmd

import (
	"cmp"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/strictjson"
	"github.com/consentd/consentd/internal/lib/yamldoc"
	"github.com/consentd/consentd/internal/rules/event"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"go.yaml.in/yaml/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

type node = yamldoc.Node

// defaultSubject is the id of a test that names none.
const defaultSubject = "test-person"

// file is a parsed test file, with its errors.
type file struct {
	yamldoc.Faults
	policy node // the policy's path
	tests  []*test
}

type test struct {
	name    string
	events  []testEvent
	check   *consentv1.CheckRequest
	checkAt node // the test itself if it has no key check
	expect  []expectation
}

type testEvent struct {
	*consentv1.Event
	at  node
	ago time.Duration
}

type expectation struct {
	permission       node
	decision, reason string // the reason is optional
}

// parseFile parses a test file. The tests must not be run if the result has errors.
func parseFile(text []byte) *file {
	f := new(file)
	root, ok := f.Root(text)
	if !ok {
		return f
	}

	if root.Node != nil {
		f.Object(root, yamldoc.Keys{
			"policy": func(_, value node) (ok bool) {
				f.policy = value
				_, ok = f.FreeText(value)
				return ok
			},
			"tests": func(_, value node) bool { return f.each(value, f.test) },
		})
	}
	if f.policy.Node == nil {
		f.Add(root, "missing key policy: set it to the policy's path, relative to this file")
	}
	if len(f.tests) == 0 {
		f.Add(root, "this file has no tests: list them under the key tests")
	}
	return f
}

// each reads the items of a list.
func (f *file) each(list node, read func(node)) bool {
	if list.Kind != yaml.SequenceNode {
		f.Add(list, "expected a list, found %s: start each item with a dash, or write [one, two]",
			list.Describe())
		return false
	}
	for _, item := range list.Items() {
		read(item)
	}
	return true
}

func (f *file) test(n node) {
	t := &test{check: new(consentv1.CheckRequest), checkAt: n}
	f.tests = append(f.tests, t)

	found := map[string]node{}
	isValid := f.Object(n, yamldoc.Keys{
		"name": func(_, value node) (ok bool) {
			t.name, ok = f.FreeText(value)
			return ok
		},
		"events": func(_, value node) bool {
			return f.each(value, func(item node) { t.events = append(t.events, f.event(item)) })
		},
		"check": func(_, value node) bool {
			t.checkAt = value
			keys := f.keysOf(t.check.ProtoReflect(), "tenant", "permissions", "consistency")
			return f.Object(value, keys)
		},
		"expect": func(_, value node) bool {
			return f.Mapping(value, func(permission, answer node) bool {
				t.expect = append(t.expect, f.expectation(permission, answer))
				return true
			})
		},
	}.Noting(found))
	if !isValid {
		return
	}

	if t.name == "" {
		f.Add(n, "missing key name: say what the test shows")
	}
	if len(t.expect) == 0 {
		f.Add(cmp.Or(found["expect"], n),
			"this test expects nothing: map permissions to ALLOW or DENY under the key expect")
	}
	f.setSubjects(t)
}

// setSubjects fills in the omitted subjects. If the events name a person, the check is for that
// person, because a check of a stranger would meet every expected DENY.
func (f *file) setSubjects(t *test) {
	isChosen := t.check.GetSubject() != ""
	for _, e := range t.events {
		id := e.GetSubject()
		if isChosen || id == "" || slices.Contains(t.check.GetAlsoKnownAs(), id) {
			continue
		}
		if t.check.Subject = cmp.Or(t.check.GetSubject(), id); id != t.check.GetSubject() {
			f.Add(e.at, "the events have several subjects: choose one with check: {subject: ID}")
		}
	}

	t.check.Subject = cmp.Or(t.check.GetSubject(), defaultSubject)
	for _, e := range t.events {
		e.Subject = cmp.Or(e.GetSubject(), t.check.GetSubject())
	}

	isStranger := len(t.events) > 0 && !slices.ContainsFunc(t.events, t.concerns)
	lacksReason := slices.ContainsFunc(t.expect, func(e expectation) bool { return e.reason == "" })
	if isStranger && lacksReason {
		f.Add(t.checkAt, "no event is about %s: correct the subject, or give each expectation "+
			"a reason", yamldoc.Quote(t.check.GetSubject()))
	}
}

// concerns reports whether an event names an id of the check.
func (t *test) concerns(e testEvent) bool {
	isChecked := func(id string) bool {
		return id == t.check.GetSubject() || slices.Contains(t.check.GetAlsoKnownAs(), id)
	}
	return isChecked(e.GetSubject()) || slices.ContainsFunc(e.GetLinked(), isChecked)
}

func (f *file) event(n node) testEvent {
	e := testEvent{Event: new(consentv1.Event), at: n}
	keys := f.keysOf(e.ProtoReflect(), "dormant") // only the history has that field
	keys["ago"] = func(_, value node) bool {
		millis, ok := f.Duration(value)
		e.ago = time.Duration(millis) * time.Millisecond
		return ok
	}

	f.Object(n, keys)
	if e.ago != 0 && e.GetOccurredAt() != nil {
		f.Add(n, "ago and occurred_at can't be combined: remove one")
	}

	// A server would silently replace an implausible time with its own.
	if e.GetOccurredAt().AsTime().After(time.Now()) {
		f.Add(n, "occurred_at is in the future: correct it, or use ago")
	}
	at := consent.TimeOf(time.Now().Add(-e.ago))
	if (event.Event{OccurredAt: at}).WithPlausibleTime().OccurredAt != at {
		f.Add(n, "ago dates the event before 1980, which a server ignores: use a shorter duration")
	}
	return e
}

func (f *file) expectation(permission, answer node) expectation {
	words := strings.Fields(strings.ToUpper(answer.Value))
	hasDecision := len(words) > 0 && (words[0] == "ALLOW" || words[0] == "DENY")
	if !hasDecision || len(words) > 2 {
		f.Add(answer, "expected ALLOW or DENY with an optional reason, such as DENY EXPIRED, "+
			"found %s", answer.Describe())
		return expectation{permission: permission}
	}

	e := expectation{permission: permission, decision: words[0]}
	if len(words) == 2 {
		reason, err := cli.ParseEnum[consentv1.Reason](words[1])
		if err != nil {
			f.Add(answer, "unknown reason: %v", err)
		}
		e.reason = cli.NameOf(reason)
	}
	return e
}

// keysOf returns the keys that set a message's fields, except for the omitted ones.
func (f *file) keysOf(m protoreflect.Message, omitted ...string) yamldoc.Keys {
	keys := yamldoc.Keys{}
	for fields, i := m.Descriptor().Fields(), 0; i < fields.Len(); i++ {
		if field := fields.Get(i); !slices.Contains(omitted, field.TextName()) {
			keys[field.TextName()] = func(_, value node) bool { return f.field(m, field, value) }
		}
	}
	return keys
}

// field sets a field. The HTTP API's decoder reads one value at a time, so that each error has its
// line.
func (f *file) field(m protoreflect.Message, field protoreflect.FieldDescriptor, n node) bool {
	before := len(f.Faults)
	var value any
	switch nested := field.Message(); {
	case field.IsList():
		var items []any
		f.each(n, func(item node) { items = append(items, f.scalar(item)) })
		value = items
	case nested != nil && nested.ParentFile().Package() != "google.protobuf":
		return f.Object(n, f.keysOf(m.Mutable(field).Message()))
	case field.Kind() == protoreflect.BoolKind:
		value, _ = f.Boolean(n)
	default:
		value = f.scalar(n)
	}
	if len(f.Faults) > before {
		return false
	}

	text, _ := json.Marshal(map[string]any{field.TextName(): value}) // only strings and booleans
	decoded := m.New().Interface()
	if fault, found := errors.AsType[*strictjson.Fault](strictjson.Unmarshal(text, decoded)); found {
		f.Add(n, "%s", fault.Mistake)
		return false
	}
	proto.Merge(m.Interface(), decoded)
	return true
}

// scalar returns a value as it is spelled, so that YAML doesn't turn the id 007 into a number. The
// API accepts numbers as strings.
func (f *file) scalar(n node) string {
	if n.Kind != yaml.ScalarNode || n.IsNull() {
		f.Add(n, "expected a single value, found %s: set one, or remove the key", n.Describe())
	}
	return n.Value
}
