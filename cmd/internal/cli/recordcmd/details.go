package recordcmd

import (
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/timeflag"
	"github.com/consentd/consentd/internal/lib/dates"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// detail is a key=value argument that sets a rarely used event field. The key is the field's name.
type detail struct {
	key, value string // value is an example for the help text
	help       string
	in         string // name of the submessage that has the field; empty for a top-level field
}

// clearValue is the value that removes a date or country from the record.
const clearValue = "none"

// details returns the key=value arguments that a verb accepts.
func details(v verb) (all []detail) {
	const boolean = "true|false"
	if v.scope == anyScope {
		all = []detail{
			{"purposes", "newsletter,ads", "these purposes, on every channel", "scope"},
			{"channels", "email,post", "these channels, for every purpose", "scope"},
		}
	}
	noticeHash := detail{"notice_hash", "HEX", "SHA-256 of the notice that was shown", "evidence"}
	switch v.kind {
	case consentv1.EventKind_EVENT_KIND_GRANTED:
		return []detail{
			{"valid_from", "TIME",
				"when the consent takes effect; a date means the start of that day", "terms"},
			{"expires_at", "TIME",
				"when the consent expires; a date means the start of that day", "terms"},
			{"overrides_restriction", boolean,
				"applies despite a restriction (Art. 18(2) GDPR)", "terms"},
			noticeHash,
		}
	case consentv1.EventKind_EVENT_KIND_REQUESTED:
		return []detail{noticeHash}
	case consentv1.EventKind_EVENT_KIND_EVIDENCE_ADDED:
		return []detail{noticeHash,
			{"grant_at", "TIME",
				"time of the consent to attach the proof to (default: the latest consent)", ""}}
	case consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET:
		return []detail{
			{"relationship", "customer", "customer, former_customer or none", "attributes"},
			{"address_from_sale", boolean, "the address was obtained in a sale", "attributes"},
			{"opt_out_notice_given", boolean, "the person was told how to object", "attributes"},
			{"contract_active", boolean, "a contract is in force", "attributes"},
			{"business", boolean,
				"the person acts for a business (Sec. 7(2) no. 1 UWG)", "attributes"},
			{"guardian_authorised", boolean,
				"a guardian authorized the child's consents (Art. 8 GDPR)", "attributes"},
			{"last_sale", "2026-07-24", "date of the most recent sale, or none", "attributes"},
			{"birth_date", "2011-07-24", "date of birth, or none", "attributes"},
			{"country", "DE", "country code (UK is read as GB), or none", "attributes"},
		}
	case consentv1.EventKind_EVENT_KIND_OBJECTED, consentv1.EventKind_EVENT_KIND_OBJECTION_LIFTED:
		return append(all, detail{"objection", "marketing",
			"marketing or profiling (both for direct marketing, Art. 21(2) GDPR), " +
				"or processing (Art. 21(1) GDPR)", ""})
	}
	return all
}

func detailKeys(v verb) []string {
	var keys []string
	for _, d := range details(v) {
		keys = append(keys, d.key)
	}
	return keys
}

func detailHelp(v verb) string {
	var text strings.Builder
	_ = cli.Tabulate(&text, func(w io.Writer) { // a strings.Builder returns no error
		for _, d := range details(v) {
			fmt.Fprintf(w, "  %s=%s\t%s\n", d.key, d.value, d.help)
		}
	})
	if text.Len() == 0 {
		return ""
	}
	return "\nDetails, as key=value:\n" + text.String()
}

// setDetail sets the event field identified by a key=value argument.
func (f *recordFlags) setDetail(event *consentv1.Event, v verb, key, value string) error {
	all := details(v)
	i := slices.IndexFunc(all, func(d detail) bool { return d.key == key })
	switch {
	case i < 0 && len(all) == 0:
		return cli.UsageErrorf("record %s doesn't accept %s=", v.name, key)
	case i < 0:
		return cli.UsageErrorf("record %s doesn't accept %s=; available: %s", v.name, key,
			strings.Join(detailKeys(v), ", "))
	case value == "":
		return cli.UsageErrorf("%s= has no value", key)
	}
	message := event.ProtoReflect()
	if in := protoreflect.Name(all[i].in); in != "" {
		message = message.Mutable(message.Descriptor().Fields().ByName(in)).Message()
	}
	field := message.Descriptor().Fields().ByName(protoreflect.Name(key))
	if field.IsList() {
		for name := range strings.SplitSeq(strings.ToLower(value), ",") {
			message.Mutable(field).List().Append(protoreflect.ValueOfString(name))
		}
		return nil
	}
	parsed, err := f.parseDetail(field, value)
	if err == nil && key == "objection" && event.GetObjection() != 0 &&
		event.GetObjection().Number() != parsed.Enum() {
		err = errors.New("conflicts with --marketing: remove one of the two")
	}
	if err != nil {
		return cli.UsageErrorf("%s=%s: %w", key, value, err)
	}
	message.Set(field, parsed)
	return nil
}

// parseDetail parses a field value. Dates may use any format that dates.ParseDay accepts.
func (f *recordFlags) parseDetail(
	field protoreflect.FieldDescriptor, value string,
) (protoreflect.Value, error) {
	var parsed any
	var err error
	switch key := string(field.Name()); {
	case field.Kind() == protoreflect.BoolKind:
		if parsed, err = strconv.ParseBool(value); err != nil {
			err = errors.New("use true or false")
		}
	case field.Kind() == protoreflect.MessageKind:
		rounding := timeflag.EarliestTime
		if key == "valid_from" {
			rounding = timeflag.StartTime
		}
		var at timeflag.Instant
		if err = at.Set(value); err == nil {
			parsed = timestamppb.New(f.times.Parse(key+"=", at, rounding)).ProtoReflect()
		}
	case key == "notice_hash":
		hash, fault := hex.DecodeString(value)
		if parsed = hash; fault != nil || len(hash) != 32 {
			err = errors.New("expected a SHA-256 hash of 64 hexadecimal digits")
		}
	case key == "objection":
		kind, fault := cli.ParseEnum[consentv1.ObjectionKind](value)
		parsed, err = kind.Number(), fault
	case key == "relationship":
		kind, fault := cli.ParseEnum[consentv1.Relationship](value)
		parsed, err = kind.Number(), fault
	case strings.EqualFold(value, clearValue):
		parsed = clearValue
	case key == "country":
		parsed = strings.ToUpper(value)
	default:
		if parsed, err = dates.ParseDay(value); err != nil {
			err = fmt.Errorf("invalid date %q: use YYYY-MM-DD or DD.MM.YYYY", value)
		}
	}
	if err != nil {
		return protoreflect.Value{}, err
	}
	return protoreflect.ValueOf(parsed), nil
}
