package listlimit

import (
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// CountBinary counts the list elements in a protobuf-encoded request.
func (s *Schema) CountBinary(data []byte) Result {
	c := counter{schema: s}
	c.binaryMessage(s.root, data, new(lengths))
	return Result{MinSize: len(data), Violation: c.violation()}
}

// binaryMessage counts the lists in a message. It stops at the first encoding error.
func (c *counter) binaryMessage(m *message, data []byte, lens *lengths) {
	for len(data) > 0 {
		number, wireType, n := protowire.ConsumeTag(data)
		if n < 0 {
			return
		}
		data = data[n:]

		var content []byte
		if wireType == protowire.BytesType {
			content, n = protowire.ConsumeBytes(data)
		} else {
			n = protowire.ConsumeFieldValue(number, wireType, data)
		}
		if n < 0 {
			return
		}
		data = data[n:]

		f := m.byNumber(number)
		if f == nil {
			continue
		}
		if f.isList {
			c.add(f, lens, elementsIn(f, wireType, content))
		}
		if f.message != nil && len(content) > 0 {
			c.binaryNested(f, content, lens)
		}
	}
}

// binaryNested counts the list elements in a nested message.
func (c *counter) binaryNested(f *field, content []byte, lens *lengths) {
	if !c.enter(f, lens) {
		return
	}

	// Each element of a repeated field counts the lengths of its own lists. A singular message adds
	// to its parent's counters.
	if f.isList {
		var own lengths
		c.binaryMessage(f.message, content, &own)
	} else {
		c.binaryMessage(f.message, content, lens)
	}
	c.leave()
}

func (m *message) byNumber(number protowire.Number) *field {
	for _, f := range m.fields {
		if f.number == number {
			return f
		}
	}
	return nil
}

// elementsIn returns the number of elements in one occurrence of a list field.
func elementsIn(f *field, wireType protowire.Type, content []byte) int {
	unpacked := wireTypeOf(f.kind)
	switch {
	case wireType == unpacked:
		return 1
	case wireType != protowire.BytesType:
		// Decoders treat a field with the wrong wire type as unknown.
		return 0
	case unpacked == protowire.Fixed32Type:
		return len(content) / 4
	case unpacked == protowire.Fixed64Type:
		return len(content) / 8
	}

	// The content is a packed list of varints.
	packed := 0
	for _, b := range content {
		if b < 0x80 { // the last byte of a varint
			packed++
		}
	}
	return packed
}

// wireTypeOf returns the wire type of an element that isn't packed.
func wireTypeOf(kind protoreflect.Kind) protowire.Type {
	switch kind {
	case protoreflect.StringKind, protoreflect.BytesKind, protoreflect.MessageKind:
		return protowire.BytesType
	case protoreflect.Fixed32Kind, protoreflect.Sfixed32Kind, protoreflect.FloatKind:
		return protowire.Fixed32Type
	case protoreflect.Fixed64Kind, protoreflect.Sfixed64Kind, protoreflect.DoubleKind:
		return protowire.Fixed64Type
	default:
		return protowire.VarintType
	}
}
