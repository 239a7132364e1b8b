// Package strictjson decodes protobuf messages from JSON, and rejects unknown fields. Its errors
// name the field and the problem, but never quote the input, which contains subject ids. Enum
// values may omit their prefix: "withdrawn" means EVENT_KIND_WITHDRAWN.
package strictjson

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/consentd/consentd/internal/lib/suggest"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

const (
	// Root is the Fault.Field for errors that concern the whole input.
	Root = "body"
	// maxDepth is the deepest JSON nesting that is searched to locate an error. No API request is
	// nested deeper.
	maxDepth = 12
)

// Fault describes invalid input.
type Fault struct {
	Field   string // field path, such as events[3].scope.permissions
	Mistake string // the problem and its remedy
}

// Error implements error.
func (f *Fault) Error() string { return f.Field + ": " + f.Mistake }

// Unmarshal decodes text into m. It returns a *Fault if the input is invalid.
func Unmarshal(text []byte, m proto.Message) error {
	if protojson.Unmarshal(text, m) == nil {
		return nil
	}
	s := search{text: text}
	wrong, isWrong := errors.AsType[*json.SyntaxError](json.Unmarshal(text, new(ignored)))
	switch {
	case len(bytes.TrimSpace(text)) == 0:
		return &Fault{Root, "empty input: send a JSON object"}
	case !utf8.Valid(text):
		return &Fault{Root, "not valid UTF-8: convert it"}
	case isWrong:
		return &Fault{Root, "invalid JSON at " + s.at(max(int(wrong.Offset)-1, 0))}
	}
	if fault := s.message(m.ProtoReflect(), part{text: text}.trimmed(), "", 0); fault != nil {
		return fault
	}
	if s.end > 0 {
		return Unmarshal(append(s.long, text[s.end:]...), m)
	}
	return &Fault{Root, "not a valid " + string(m.ProtoReflect().Descriptor().Name())}
}

// ignored is any JSON value. Decoding it only checks the syntax.
type ignored struct{}

// UnmarshalJSON discards the value.
func (*ignored) UnmarshalJSON([]byte) error { return nil }

// search locates the first error in the input. It replaces protojson's error messages, which would
// leak the input.
type search struct {
	text []byte
	long []byte // text[:end] with enum prefixes added; empty if none was missing
	end  int
}

// at formats an offset as a 1-based line and column.
func (s *search) at(offset int) string {
	before := s.text[:min(offset, len(s.text))]
	line := bytes.Count(before, []byte("\n")) + 1
	column := utf8.RuneCount(before[bytes.LastIndexByte(before, '\n')+1:]) + 1
	if !bytes.Contains(s.text, []byte("\n")) { // omit the line: the input may be one of many
		return fmt.Sprintf("column %d", column)
	}
	return fmt.Sprintf("line %d, column %d", line, column)
}

// message returns the first error in a JSON object.
func (s *search) message(m protoreflect.Message, object part, path string, depth int) *Fault {
	where := cmp.Or(path, Root)
	switch first := object.text[0]; {
	case depth > maxDepth:
		return &Fault{where, "nested too deeply"}
	case first == 'n': // null means unset
		return nil
	case first != '{':
		return &Fault{where, "must be an object"}
	}

	// Even elements are keys, and odd elements are their values.
	seen := map[string]bool{}
	var quotedKey part
	for i, member := range object.values() {
		if i%2 == 0 {
			quotedKey = member
			continue
		}

		var key string
		_ = json.Unmarshal(quotedKey.text, &key) // the syntax was already validated
		fields := m.Descriptor().Fields()
		field := cmp.Or(fields.ByJSONName(key), fields.ByTextName(key))
		if field == nil {
			position := s.at(quotedKey.offset)
			remedy := remedyForUnknown(key, fields)
			return &Fault{where, "unknown field at " + position + ": " + remedy}
		}
		if isNull(member.text) {
			continue
		}

		fieldPath := strings.TrimPrefix(path+"."+string(field.Name()), ".")
		group := exclusiveGroup(field)
		if seen[group] {
			return &Fault{fieldPath, "set twice, or together with a mutually exclusive field"}
		}
		seen[group] = true

		if fault := s.fieldValue(m, field, member, fieldPath, depth); fault != nil {
			return fault
		}
	}
	return nil
}

// fieldValue returns the first error in a non-null field value.
func (s *search) fieldValue(
	m protoreflect.Message, field protoreflect.FieldDescriptor, value part, path string, depth int,
) *Fault {
	switch {
	case field.IsList():
		return s.list(m, field, value, path, depth)
	case isNested(field):
		return s.message(m.NewField(field).Message(), value, path, depth+1)
	case !fits(m, field, value.text) && !s.expandEnumName(field, value):
		return &Fault{path, expected(field)}
	default:
		return nil
	}
}

// exclusiveGroup returns a key that all fields of the same oneof share.
func exclusiveGroup(field protoreflect.FieldDescriptor) string {
	if oneof := field.ContainingOneof(); oneof != nil && !oneof.IsSynthetic() {
		return "oneof " + string(oneof.Name())
	}
	return string(field.Name())
}

// remedyForUnknown returns the hint for an unknown field error.
func remedyForUnknown(key string, fields protoreflect.FieldDescriptors) string {
	var names []string
	for i := range fields.Len() {
		names = append(names, string(fields.Get(i).Name()))
	}

	if len(names) == 0 {
		return "send {}"
	}
	if nearest := suggest.Nearest(key, names); nearest != "" {
		return fmt.Sprintf("did you mean %q?", nearest)
	}
	return "expected one of " + strings.Join(names, ", ")
}

func isNull(value []byte) bool { return string(value) == "null" }

func (s *search) list(
	m protoreflect.Message, field protoreflect.FieldDescriptor, list part, path string, depth int,
) *Fault {
	if list.text[0] != '[' {
		return &Fault{path, "must be an array"}
	}
	for i, member := range list.values() {
		value := member.text
		element := fmt.Sprintf("%s[%d]", path, i)
		switch {
		case isNull(value):
			return &Fault{element, "must not be null"}
		case isNested(field):
			nested := m.NewField(field).List().NewElement().Message()
			if fault := s.message(nested, member, element, depth+1); fault != nil {
				return fault
			}
		case !fits(m, field, slices.Concat([]byte("["), value, []byte("]"))) &&
			!s.expandEnumName(field, member):
			return &Fault{element, expected(field)}
		}
	}
	return nil
}

// expandEnumName expands a short enum value name by adding its prefix, and reports whether that
// value exists. Calls are made in input order.
func (s *search) expandEnumName(field protoreflect.FieldDescriptor, value part) bool {
	var name string
	if field.Kind() != protoreflect.EnumKind || json.Unmarshal(value.text, &name) != nil {
		return false
	}
	name = enumPrefix(field) + strings.ToUpper(name)
	if known := field.Enum().Values().ByName(protoreflect.Name(name)); known == nil {
		return false
	}
	s.long = append(append(s.long, s.text[s.end:value.offset]...), `"`+name+`"`...)
	s.end = value.offset + len(value.text)
	return true
}

func enumPrefix(field protoreflect.FieldDescriptor) string {
	return strings.TrimSuffix(string(field.Enum().Values().Get(0).Name()), "UNSPECIFIED")
}

// isNested reports whether a field is a message other than a map or a well-known type.
func isNested(field protoreflect.FieldDescriptor) bool {
	return field.Message() != nil && !field.IsMap() &&
		field.Message().ParentFile().Package() != "google.protobuf"
}

// fits reports whether a value can be decoded into a field.
func fits(m protoreflect.Message, field protoreflect.FieldDescriptor, value []byte) bool {
	text := slices.Concat([]byte(`{"`), []byte(field.Name()), []byte(`":`), value, []byte("}"))
	return protojson.Unmarshal(text, m.New().Interface()) == nil
}

// expected describes a field's valid values for an error message.
func expected(field protoreflect.FieldDescriptor) string {
	switch field.Kind() {
	case protoreflect.StringKind:
		return "must be a string"
	case protoreflect.BoolKind:
		return "must be true or false"
	case protoreflect.BytesKind:
		return "must be a base64 string"
	case protoreflect.EnumKind:
		return "must be one of " + strings.Join(shortEnumNames(field), ", ")
	case protoreflect.MessageKind:
		switch field.Message().Name() {
		case "Timestamp":
			return `must be a timestamp, such as "2026-01-31T12:00:00Z"`
		case "Duration":
			return `must be a duration in seconds, such as "1.5s"`
		}
	case protoreflect.Int32Kind, protoreflect.Int64Kind:
		return "must be an integer"
	case protoreflect.Uint32Kind, protoreflect.Uint64Kind:
		return "must be a non-negative integer"
	}
	return "wrong type"
}

// shortEnumNames returns the names of an enum's values without their prefix. It leaves out the zero
// value.
func shortEnumNames(field protoreflect.FieldDescriptor) (names []string) {
	values := field.Enum().Values()
	for i := range values.Len() {
		if value := values.Get(i); value.Number() != 0 {
			names = append(names, strings.TrimPrefix(string(value.Name()), enumPrefix(field)))
		}
	}
	return names
}
