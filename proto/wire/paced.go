package wire

import (
	"fmt"
	"iter"
	"unsafe"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// Pacer yields to other work while a large message is decoded or encoded.
type Pacer interface {
	// Pace is called between the parts of a message. A part takes about ten microseconds.
	Pace()
}

// Limits on the work between two calls of Pace.
const (
	partItems = 128     // items per part of a batch
	partBytes = 2 << 10 // bytes per part of a generated message
)

// unpaced is a Pacer that does nothing.
type unpaced struct{}

func (unpaced) Pace() {}

// UnmarshalPaced is like Codec.Unmarshal, but calls p.Pace periodically. It supports
// BatchQuestions, Chunk and this API's generated messages. The result may alias data, which must
// not be modified afterwards.
func UnmarshalPaced(data []byte, into any, p Pacer) error {
	text := unsafe.String(unsafe.SliceData(data), len(data)) // data is never changed
	switch m := into.(type) {
	case *BatchQuestions:
		return m.readPaced(text, p)
	case *Chunk:
		return m.readPaced(text, p)
	case proto.Message:
		return unmarshalInParts(data, m, p)
	default:
		return fmt.Errorf("unsupported type %T for paced decoding", into)
	}
}

// unmarshalInParts decodes a generated message. A large nested message, such as the rows of an
// import, is split too. Protocol buffers define that merging fields one after another has the same
// result as decoding them at once.
func unmarshalInParts(data []byte, into proto.Message, p Pacer) error {
	proto.Reset(into)
	for part := range parts(data, p) {
		nested, content := nestedMessage(part, into.ProtoReflect())
		if nested == nil {
			if err := merge(part, into); err != nil {
				return err
			}
			continue
		}

		for part := range parts(content, p) {
			if err := merge(part, nested); err != nil {
				return err
			}
		}
	}
	return nil
}

func merge(fields []byte, into proto.Message) error {
	return proto.UnmarshalOptions{Merge: true}.Unmarshal(fields, into)
}

// parts splits data at field boundaries, and calls p.Pace between parts.
func parts(data []byte, p Pacer) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for {
			size := partSize(data)
			if !yield(data[:size]) || size == len(data) {
				return
			}
			data = data[size:]
			p.Pace()
		}
	}
}

// partSize returns the size of the leading fields that fit into a part, or of the first field if
// that is larger. At a malformed field it returns len(data), so that the generated code reports the
// error.
func partSize(data []byte) (size int) {
	for size < len(data) {
		_, _, fieldSize := protowire.ConsumeField(data[size:])
		if fieldSize < 0 {
			return len(data)
		}
		if size > 0 && size+fieldSize > partBytes {
			break
		}
		size += fieldSize
	}
	return size
}

// nestedMessage returns the submessage to decode into and its encoded bytes, if part is a single
// large, non-repeated message field. Otherwise it returns nil.
func nestedMessage(part []byte, of protoreflect.Message) (nested proto.Message, content []byte) {
	number, wireType, tagSize := protowire.ConsumeTag(part)
	if len(part) <= partBytes || tagSize < 0 || wireType != protowire.BytesType {
		return nil, nil
	}
	content, size := protowire.ConsumeBytes(part[tagSize:])
	if tagSize+size != len(part) {
		return nil, nil
	}

	field := of.Descriptor().Fields().ByNumber(number)
	isOneMessage := field != nil && field.Kind() == protoreflect.MessageKind &&
		field.Cardinality() != protoreflect.Repeated
	if !isOneMessage {
		return nil, nil
	}
	return of.Mutable(field).Message().Interface(), content
}
