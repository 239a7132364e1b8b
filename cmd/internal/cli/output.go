package cli

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"
	"unicode"

	"github.com/consentd/consentd/client"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	yamlv3 "go.yaml.in/yaml/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// Format is the output format of a command.
type Format string

// The output formats.
const (
	FormatTable Format = "table"
	formatJSON  Format = "json"
	FormatYAML  Format = "yaml"
	// FormatNDJSON is JSON on one line.
	FormatNDJSON Format = "ndjson"
)

// String returns the value of the flag.
func (f *Format) String() string { return string(*f) }

// Set accepts one of the formats.
func (f *Format) Set(value string) error {
	switch Format(value) {
	case FormatTable, formatJSON, FormatYAML, FormatNDJSON:
		*f = Format(value)
		return nil
	}
	return fmt.Errorf("choose %s, %s, %s or %s", FormatTable, formatJSON, FormatYAML, FormatNDJSON)
}

// Type implements pflag.Value.
func (*Format) Type() string { return "format" }

// Print writes data in the requested format. The table function separates columns by tabs.
func (c *Context) Print(data any, table func(io.Writer)) error {
	encode := map[Format]func(any) ([]byte, error){
		formatJSON:   ToJSON,
		FormatYAML:   toYAML,
		FormatNDJSON: ToLine,
	}[c.Format]
	if encode != nil {
		return c.Write(encode(data))
	}
	var text bytes.Buffer
	err := Tabulate(&text, table)
	return c.Write([]byte(PlainText(text.String())), err)
}

// PlainText replaces control characters, so that input data can't inject terminal escape sequences.
func PlainText(text string) string {
	return strings.Map(func(r rune) rune {
		isControl := unicode.IsControl(r) && r != '\n' && r != '\t'
		if isControl || unicode.Is(unicode.Bidi_Control, r) {
			return unicode.ReplacementChar
		}
		return r
	}, text)
}

// OneLine collapses whitespace, because names from spreadsheets may contain line breaks and tabs.
func OneLine(name string) string { return strings.Join(strings.Fields(name), " ") }

// Tabulate aligns columns that are separated by tabs.
func Tabulate(w io.Writer, table func(io.Writer)) error {
	columns := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	table(columns)
	return columns.Flush()
}

// Write writes text to standard output, or returns err if it isn't nil.
func (c *Context) Write(text []byte, err error) error {
	if err != nil {
		return err
	}
	if _, err := c.Stdout.Write(text); err != nil {
		return fmt.Errorf("failed to write to standard output: %w", err)
	}
	return nil
}

// Messagef writes a message to standard error.
func (c *Context) Messagef(text string, args ...any) {
	fmt.Fprintln(c.Stderr, PlainText(fmt.Sprintf(text, args...)))
}

// ToJSON returns indented JSON.
func ToJSON(data any) ([]byte, error) { return encodeJSON(data, "  ") }

// ToLine is like ToJSON, but produces a single line.
func ToLine(data any) ([]byte, error) { return encodeJSON(data, "") }

func encodeJSON(data any, indent string) ([]byte, error) {
	var text bytes.Buffer
	encoder := newEncoder(&text)
	encoder.SetIndent("", indent)
	err := encoder.Encode(data)
	return text.Bytes(), err
}

func newEncoder(to io.Writer) *json.Encoder {
	encoder := json.NewEncoder(to)
	encoder.SetEscapeHTML(false)
	return encoder
}

// toYAML converts the output of ToJSON, which is valid YAML, to YAML's block style.
func toYAML(data any) ([]byte, error) {
	text, err := ToJSON(data)
	if err != nil {
		return nil, err
	}
	var document yamlv3.Node
	if err := yamlv3.Unmarshal(text, &document); err != nil {
		return nil, err
	}
	restyle(&document)
	var out bytes.Buffer
	encoder := yamlv3.NewEncoder(&out)
	encoder.SetIndent(2)
	if err := encoder.Encode(&document); err != nil {
		return nil, err
	}
	return out.Bytes(), encoder.Close()
}

// yaml11Bool matches strings that YAML 1.1 parses as booleans, such as NO. They keep their quotes.
var yaml11Bool = regexp.MustCompile(`(?i)^(y|n|yes|no|on|off)$`)

func restyle(node *yamlv3.Node) {
	if len(node.Content) > 0 || !yaml11Bool.MatchString(node.Value) {
		node.Style = 0
	}
	for _, child := range node.Content {
		restyle(child)
	}
}

// NameOf returns an enum value's name without its prefix: REASON_NO_CONSENT becomes NO_CONSENT.
// Unknown values are formatted as numbers.
func NameOf(value protoreflect.Enum) string { return enumName(value.Descriptor(), value.Number()) }

// NamesOf returns NameOf for each value.
func NamesOf[E protoreflect.Enum](values []E) []string {
	names := make([]string, len(values))
	for i, value := range values {
		names[i] = NameOf(value)
	}
	return names
}

func enumName(enum protoreflect.EnumDescriptor, number protoreflect.EnumNumber) string {
	known := enum.Values().ByNumber(number)
	if known == nil {
		return fmt.Sprint(number)
	}
	return strings.TrimPrefix(string(known.Name()), enumPrefix(enum))
}

// enumPrefix returns the prefix of an enum's values: EVENT_KIND_ for EventKind.
func enumPrefix(enum protoreflect.EnumDescriptor) string {
	return strings.TrimSuffix(string(enum.Values().Get(0).Name()), "UNSPECIFIED")
}

// EnumNames returns the names of all values except zero, in lower case.
func EnumNames(enum protoreflect.EnumDescriptor) []string {
	var names []string
	for i := range enum.Values().Len() {
		if value := enum.Values().Get(i); value.Number() != 0 {
			names = append(names, strings.ToLower(enumName(enum, value.Number())))
		}
	}
	return names
}

// ParseEnum parses an enum name, ignoring case and accepting hyphens for underscores.
func ParseEnum[E interface {
	~int32
	protoreflect.Enum
}](name string) (E, error) {
	var zero E
	enum := zero.Descriptor()
	full := enumPrefix(enum) + strings.ToUpper(strings.ReplaceAll(name, "-", "_"))
	value := enum.Values().ByName(protoreflect.Name(full))
	if value == nil || value.Number() == 0 {
		return zero, fmt.Errorf("invalid value %q: must be one of %s",
			name, strings.Join(EnumNames(enum), ", "))
	}
	return E(value.Number()), nil
}

const (
	timeLayout         = "2006-01-02T15:04:05.999Z07:00"
	sortableTimeLayout = "2006-01-02T15:04:05.000Z07:00"
)

// OutputTime formats a time as RFC 3339 in UTC with milliseconds. It returns nil for nil.
func OutputTime(t *timestamppb.Timestamp) *string {
	if t == nil {
		return nil
	}
	return new(TimeText(t.AsTime()))
}

// TimeText formats a time as RFC 3339 in UTC with milliseconds.
func TimeText(t time.Time) string { return t.UTC().Format(timeLayout) }

// DurationText formats d in time.Duration notation, such as 1.75s.
func DurationText(d *durationpb.Duration) string { return d.AsDuration().String() }

// AnswerMessage converts an SDK answer to its protobuf message.
func AnswerMessage(a *client.Answer) *consentv1.Answer {
	m := &consentv1.Answer{
		Decision:       consentv1.Decision_DECISION_DENY,
		Reason:         consentv1.Reason(a.Reason),
		Basis:          consentv1.Basis(a.Basis),
		CacheFor:       durationpb.New(a.CacheFor),
		IgnoredSignals: a.IgnoredSignals.Names(),
	}
	if a.Allowed {
		m.Decision = consentv1.Decision_DECISION_ALLOW
	}
	if a.NextChange != 0 {
		m.NextChange = timestamppb.New(a.NextChange.Std())
	}
	if a.AllowedVendors != nil {
		m.AllowedVendors = *a.AllowedVendors
	}
	if a.MayAskFrom != 0 {
		m.MayAskFrom = timestamppb.New(a.MayAskFrom.Std())
	}
	for _, o := range []consentv1.Obligation{
		consentv1.Obligation_OBLIGATION_LOG_USE, consentv1.Obligation_OBLIGATION_SHOW_OPT_OUT,
	} {
		if a.Obligations.Has(1 << o) {
			m.Obligations = append(m.Obligations, o)
		}
	}
	return m
}

// BytesText formats a number of bytes with its unit.
func BytesText(n int64) string {
	switch {
	case n < 1<<20:
		return fmt.Sprintf("%d bytes", n)
	case n < 1<<30:
		return fmt.Sprintf("%.1f MiB", float64(n)/(1<<20))
	}
	return fmt.Sprintf("%.1f GiB", float64(n)/(1<<30))
}

// OrDash returns text, or "-" if text is empty or UNSPECIFIED.
func OrDash(text string) string {
	if text == "" || text == "UNSPECIFIED" {
		return "-"
	}
	return text
}

// ValueOrDash formats value as a table cell, or returns "-" if it is nil.
func ValueOrDash[T any](value *T) string {
	if value == nil {
		return "-"
	}
	return fmt.Sprint(*value)
}

// Object is a JSON object with ordered members.
type Object []Member

// Member is a name/value pair in an Object.
type Member = struct {
	Name  string
	Value any
}

// MarshalJSON writes the members in order.
func (o Object) MarshalJSON() ([]byte, error) {
	var text bytes.Buffer
	encoder := newEncoder(&text)

	text.WriteByte('{')
	for i, m := range o {
		if i > 0 {
			text.WriteByte(',')
		}
		text.Write(strconv.AppendQuote(text.AvailableBuffer(), m.Name))
		text.WriteByte(':')
		if err := encoder.Encode(m.Value); err != nil {
			return nil, err
		}
	}
	text.WriteByte('}')
	return text.Bytes(), nil
}

// MessageOutput converts a protobuf message to output with the original field names. Enum values
// have no prefix. Unset fields are left out, except plain booleans.
func MessageOutput(m proto.Message) Object { return messageOutput(m, timeLayout) }

// SortableOutput is like MessageOutput, but keeps the trailing zeros of timestamps, so that they
// compare correctly as strings. Otherwise 09:00:00Z would sort after 09:00:00.5Z.
func SortableOutput(m proto.Message) Object { return messageOutput(m, sortableTimeLayout) }

func messageOutput(m proto.Message, layout string) Object {
	var out Object
	reflected := m.ProtoReflect()
	fields := reflected.Descriptor().Fields()
	for i := range fields.Len() {
		field := fields.Get(i)
		plainBool := field.Kind() == protoreflect.BoolKind && !field.HasPresence() &&
			!field.IsList()
		if !reflected.Has(field) && !plainBool {
			continue
		}
		value := reflected.Get(field)
		if !field.IsList() {
			out = append(out, Member{string(field.Name()), valueOutput(field, value, layout)})
			continue
		}
		list := make([]any, value.List().Len())
		for i := range list {
			list[i] = valueOutput(field, value.List().Get(i), layout)
		}
		out = append(out, Member{string(field.Name()), list})
	}
	return out
}

// MessageOutputs applies MessageOutput to each message.
func MessageOutputs[M proto.Message](list []M) []Object {
	out := make([]Object, len(list))
	for i, m := range list {
		out[i] = MessageOutput(m)
	}
	return out
}

func valueOutput(field protoreflect.FieldDescriptor, value protoreflect.Value, layout string) any {
	switch field.Kind() {
	case protoreflect.EnumKind:
		return enumName(field.Enum(), value.Enum())
	case protoreflect.BytesKind:
		return hex.EncodeToString(value.Bytes())
	case protoreflect.MessageKind:
		switch m := value.Message().Interface().(type) {
		case *timestamppb.Timestamp:
			return m.AsTime().Format(layout)
		case *durationpb.Duration:
			return DurationText(m)
		default:
			return messageOutput(m, layout)
		}
	}
	return value.Interface()
}

// DecisionName returns DENY for every decision but ALLOW.
func DecisionName(decision consentv1.Decision) string {
	return AllowText(decision == consentv1.Decision_DECISION_ALLOW)
}

// AllowText returns ALLOW or DENY.
func AllowText(allowed bool) string {
	if allowed {
		return NameOf(consentv1.Decision_DECISION_ALLOW)
	}
	return NameOf(consentv1.Decision_DECISION_DENY)
}

// ByCount returns the names, highest count first.
func ByCount(counts map[string]int) []string {
	return slices.SortedFunc(maps.Keys(counts), func(a, b string) int {
		return cmp.Or(counts[b]-counts[a], strings.Compare(a, b))
	})
}

// PrintCounts prints the counts, largest first.
func PrintCounts(w io.Writer, counts map[string]int) {
	for _, name := range ByCount(counts) {
		fmt.Fprintf(w, "  %s\t%d\n", name, counts[name])
	}
}

// ReportHashes warns about columns that contain hashes instead of addresses or phone numbers.
func (c *Context) ReportHashes(columns []string) {
	for _, name := range columns {
		c.Messagef("consentd: column %q contains hashes. Opt-outs recorded under plain addresses "+
			"or phone numbers won't match. Use the unhashed list, unless your ids are the same "+
			"hashes", name)
	}
}

// ReportUnusedIDs warns about unused columns that may contain aliases.
func (c *Context) ReportUnusedIDs(columns []string) {
	if len(columns) == 0 {
		return
	}
	var names, flags []string
	for _, name := range columns {
		names = append(names, strconv.Quote(name))
		if strings.ContainsFunc(name, func(r rune) bool {
			return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("_-.", r)
		}) {
			name = strconv.Quote(name)
		}
		flags = append(flags, "--also-column "+name)
	}
	c.Messagef("consentd: found possible aliases in %s. To check their opt-outs too, add %s",
		strings.Join(names, ", "), strings.Join(flags, " "))
}
