// Package listlimit counts the list elements in an encoded request, so that an oversized request
// can be rejected before it is decoded. An empty element takes two or three bytes on the wire, and
// up to a hundred times as much once decoded.
//
// The package doesn't validate the encoding. For malformed input, it counts at least as many
// elements as a decoder would build before failing. It makes no per-element allocations.
package listlimit

import (
	"fmt"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"
)

const (
	// maxDepth limits the nesting of messages. No valid request has more than five levels.
	maxDepth = 32
	// maxLists is the maximum number of distinct list fields in a request type.
	maxLists = 16
)

// Limit bounds the length of a repeated field. The zero value means no limit.
type Limit struct {
	Each  int // maximum elements per list
	Total int // maximum elements of this field per request; 0 for no limit
	// Slack is how many elements beyond Each or Total this package lets through, summed over all
	// occurrences of the field. The RPC handler must reject them after decoding.
	Slack  int
	Remedy string // advice for the error message
}

// Schema describes the fields and limits of a request type. It is safe for concurrent use.
type Schema struct {
	root  *message
	lists []*field // indexed by field.slot
}

// message lists the fields of a message type. There are too few for a map to be faster.
type message struct{ fields []*field }

// field describes a field for counting in either encoding.
type field struct {
	name, jsonName string
	number         protoreflect.FieldNumber
	kind           protoreflect.Kind
	message        *message // nil unless the field's values are messages

	isList bool
	slot   int // index of a list in Schema.lists
	limit  Limit
}

// New returns the schema for a request type. It calls limitOf once per list field, including those
// of nested messages. It returns an error if the type contains a map or more than 16 list fields.
func New(
	request protoreflect.MessageDescriptor, limitOf func(protoreflect.FieldDescriptor) Limit,
) (*Schema, error) {
	b := builder{limitOf: limitOf, known: map[protoreflect.FullName]*message{}}
	root, err := b.message(request)
	if err != nil {
		return nil, err
	}
	return &Schema{root: root, lists: b.lists}, nil
}

// builder builds a Schema from descriptors.
type builder struct {
	limitOf func(protoreflect.FieldDescriptor) Limit
	known   map[protoreflect.FullName]*message // memoized, since types may be recursive
	lists   []*field
}

func (b *builder) message(descriptor protoreflect.MessageDescriptor) (*message, error) {
	if m := b.known[descriptor.FullName()]; m != nil {
		return m, nil
	}
	m := new(message)
	b.known[descriptor.FullName()] = m

	for i := range descriptor.Fields().Len() {
		f, err := b.field(descriptor.Fields().Get(i))
		if err != nil {
			return nil, err
		}
		m.fields = append(m.fields, f)
	}
	return m, nil
}

func (b *builder) field(descriptor protoreflect.FieldDescriptor) (f *field, err error) {
	if descriptor.IsMap() {
		return nil, fmt.Errorf("unsupported map field %s: use a repeated field",
			descriptor.FullName())
	}
	f = &field{
		name:     descriptor.TextName(),
		jsonName: descriptor.JSONName(),
		number:   descriptor.Number(),
		kind:     descriptor.Kind(),
		isList:   descriptor.IsList(),
	}

	if f.isList {
		if len(b.lists) == maxLists {
			return nil, fmt.Errorf("%s exceeds the limit of %d list fields: raise maxLists",
				descriptor.FullName(), maxLists)
		}
		f.slot = len(b.lists)
		f.limit = b.limitOf(descriptor)
		b.lists = append(b.lists, f)
	}

	if descriptor.Message() != nil {
		f.message, err = b.message(descriptor.Message())
	}
	return f, err
}

// Result is the result of counting a request.
type Result struct {
	// MinSize is a lower bound on the request's binary-encoded size, in bytes.
	MinSize int
	// Violation describes a list that exceeds its limit by more than Limit.Slack. It is nil if
	// there is none.
	Violation *Violation
}

// Violation describes a list that is too long.
type Violation struct {
	Field   string // field path, such as questions[3].also_known_as
	Mistake string // description, including the limit and the remedy
}

// lengths tracks the list lengths in the request or in a list element, indexed by slot. A singular
// nested message shares its parent's lengths, because decoders merge its occurrences.
type lengths [maxLists]int32

// step is a part of the path from the request to a nested message.
type step struct {
	field *field
	index int // element index, if field is a list
}

// tally counts the elements of one list field across a whole request.
type tally struct {
	total   int    // elements across all occurrences of the field
	surplus int    // elements beyond Limit.Each
	longest int    // length of the longest list
	parents []step // path of the message with the longest list
}

// counter holds the state shared by the binary and JSON scanners.
type counter struct {
	schema  *Schema
	tallies [maxLists]tally
	path    []step     // path of the current message
	tooDeep *Violation // set once a message is nested too deeply
}

// add adds elements to a list's count.
func (c *counter) add(f *field, lens *lengths, elements int) {
	length := int(lens[f.slot]) + elements
	lens[f.slot] = int32(length)

	t := &c.tallies[f.slot]
	t.total += elements
	t.surplus += min(elements, max(length-f.limit.Each, 0))

	if length > t.longest {
		t.longest = length
		t.parents = append(t.parents[:0], c.path...)
	}
}

// enter descends into a nested message. It returns false if the depth limit is exceeded. Otherwise
// the caller must call leave.
func (c *counter) enter(f *field, lens *lengths) bool {
	if len(c.path) < maxDepth {
		c.path = append(c.path, step{f, int(lens[f.slot]) - 1})
		return true
	}

	if c.tooDeep == nil {
		c.tooDeep = &Violation{c.path[0].field.name, fmt.Sprintf("nested over %d levels deep: put "+
			"all elements into the first list", maxDepth)}
	}
	return false
}

func (c *counter) leave() { c.path = c.path[:len(c.path)-1] }

// violation returns the first list that exceeds its limit by more than the slack, or nil.
func (c *counter) violation() *Violation {
	for slot, f := range c.schema.lists {
		t := &c.tallies[slot]
		limit := f.limit

		switch {
		case limit.Each > 0 && t.surplus > limit.Slack:
			return &Violation{pathOf(t.parents, f), fmt.Sprintf(
				"%d elements, but the limit is %d: %s", t.longest, limit.Each, limit.Remedy)}
		case limit.Total > 0 && t.total > limit.Total+limit.Slack:
			return &Violation{pathOf(t.parents, f), fmt.Sprintf("%d elements in total, but "+
				"the limit is %d: send several requests", t.total, limit.Total)}
		}
	}
	return c.tooDeep
}

// pathOf returns the path of a list, such as questions[3].also_known_as.
func pathOf(parents []step, list *field) string {
	var path strings.Builder
	for _, parent := range parents {
		path.WriteString(parent.field.name)
		if parent.field.isList {
			fmt.Fprintf(&path, "[%d]", parent.index)
		}
		path.WriteByte('.')
	}
	return path.String() + list.name
}
