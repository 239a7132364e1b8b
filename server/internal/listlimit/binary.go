package listlimit

import (
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// CountBinary counts a request in the binary encoding of protocol buffers.
func (s *Schema) CountBinary(data []byte) Result {
	c := counter{schema: s}
	c.binaryMessage(s.root, data, new(lengths))
	return Result{MinSize: len(data), Excess: c.excess()}
}

func (c *counter) binaryMessage(m *message, data []byte, in *lengths) {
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
			c.add(f, in, elementsIn(f, wireType, content))
		}
		if f.message != nil && len(content) > 0 {
			c.binaryNested(f, content, in)
		}
	}
}

func (c *counter) binaryNested(f *field, content []byte, in *lengths) {
	if !c.enter(f, in) {
		return
	}
	if f.isList {
		var own lengths
		c.binaryMessage(f.message, content, &own)
	} else {
		c.binaryMessage(f.message, content, in)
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
	own := wireTypeOf(f.kind)
	switch {
	case wireType == own:
		return 1
	case wireType != protowire.BytesType: // a decoder takes it for an unknown field
		return 0
	case own == protowire.Fixed32Type:
		return len(content) / 4
	case own == protowire.Fixed64Type:
		return len(content) / 8
	}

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
