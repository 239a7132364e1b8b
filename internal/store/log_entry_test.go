package store

import (
	"encoding/binary"
	"encoding/hex"
	"errors"
	"hash/crc32"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/lib/codec"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/retention"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/google/go-cmp/cmp"
)

// exampleCommands returns at least one command of each basic kind.
func exampleCommands() []Command {
	return []Command{
		{TermStart: &TermStart{
			Term: 7, CheckValue: [16]byte{1, 2, 3}, Epoch: 1 << 60, Bound: 1500 * time.Millisecond,
		}},
		{Member: &MemberCommand{ID: "node-1", StaysLearner: true}},
		{Member: &MemberCommand{ID: "node-2", Removed: true}},
		{Write: &WriteCommand{Tenant: testTenant, RequestID: requestID(firstStamp, 1),
			Events: []KeyedEvent{
				{nthKey(1), granted(firstStamp, "newsletter/email", "newsletter/post")},
				{nthKey(2), event.Event{Kind: event.Withdrawn}},
			}}},
		{Policy: &PolicyCommand{
			Tenant: "", RequestID: requestID(firstStamp, 2), Document: []byte("a: b\n"),
			ETag: backend.ETagNone,
		}},
		{Write: &WriteCommand{Tenant: "empty"}},
		{
			Member: &MemberCommand{ID: "node-3", StaysLearner: true},
			Rules:  version.RetractionRules,
			Writer: "v0.2.0",
		},
		{
			Write: &WriteCommand{Tenant: testTenant, Caller: "shop-web", Events: []KeyedEvent{
				{nthKey(1), event.Event{Kind: event.Withdrawn}},
			}},
			Rules: version.RetractionRules, Writer: "v0.2.0",
		},
		{
			Write: &WriteCommand{Tenant: testTenant, Caller: "crm", Import: true},
			Rules: version.RetractionRules,
		},
		{
			Write: &WriteCommand{
				Tenant: testTenant, Caller: "crm", Import: true, ImportNumber: 1 << 40,
				Rows: []uint64{7, 5, 300}, Events: []KeyedEvent{
					{nthKey(1), event.Event{Kind: event.Withdrawn}},
					{nthKey(2), event.Event{Kind: event.Withdrawn}},
					{nthKey(1), event.Event{Kind: event.Suppressed}},
				},
			},
			Rules: version.ImportUndoRules,
		},
		{Import: &ImportCommand{Tenant: testTenant}, Rules: version.ImportUndoRules},
		{Bound: &BoundCommand{Bound: 30 * time.Second}, Rules: version.StrictAttributeRules},
		{Bound: &BoundCommand{LoweredAt: 1 << 40}, Rules: version.StrictAttributeRules},
		{
			Import: &ImportCommand{
				Tenant: testTenant, Number: 1 << 40, Subjects: []Key{nthKey(1), nthKey(2)},
			},
			Rules: version.ImportUndoRules,
		},
		{
			Retention: &retention.Command{Step: retention.Tick, Epoch: 5},
			Rules:     version.LinkedReplayRules,
		},
		{
			Retention: &retention.Command{
				Step: retention.DeleteExpired, Epoch: 1 << 60, Tenant: rules.MaxTenant,
				Policy: 300, Floor: firstStamp, Subjects: []Key{nthKey(1), nthKey(2)},
			},
			Rules: version.LinkedReplayRules,
		},
	}
}

// exampleTimes holds the times of an entry whose Stamp is ahead of the clock.
var exampleTimes = EntryTimes{
	Stamp: firstStamp, Now: firstStamp - minute, DueBy: firstStamp - 2*minute,
}

// exampleEntries returns one entry of each format.
func exampleEntries(commands []Command) map[string][]byte {
	return map[string][]byte{
		"format 2": EncodeEntry(firstStamp, commands),
		"format 3": EncodeClockedEntry(exampleTimes, "v0.2.0", commands),
	}
}

func commandsOf(d decodedEntry) (commands []Command) {
	for _, c := range d.commands {
		commands = append(commands, c.Command)
	}
	return commands
}

func TestEntryRoundTrip(t *testing.T) {
	t.Parallel()
	times := map[string]EntryTimes{
		"format 2": {Stamp: firstStamp, Now: firstStamp, DueBy: firstStamp},
		"format 3": exampleTimes,
	}
	for name, entry := range exampleEntries(exampleCommands()) {
		t.Run(name, func(t *testing.T) {
			d, err := decodeEntry(entry, version.NewestRules)
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(times[name], d.EntryTimes); diff != "" ||
				d.clocked != (name == "format 3") {
				t.Errorf("decodeEntry(): clocked = %v, want true only for format 3; times (-want "+
					"+got):\n%s", d.clocked, diff)
			}
			if diff := cmp.Diff(exampleCommands(), commandsOf(d)); diff != "" {
				t.Errorf("decodeEntry() commands mismatch (-want +got):\n%s", diff)
			}
		})
	}
}

// TestEntryRefusesDamage flips every bit, and truncates the entry at every length.
func TestEntryRefusesDamage(t *testing.T) {
	t.Parallel()
	for name, whole := range exampleEntries(exampleCommands()) {
		for i := range whole {
			if _, err := decodeEntry(whole[:i], version.NewestRules); !errors.Is(err, errEntry) {
				t.Fatalf("decodeEntry(%s, truncated to %d bytes) = %v, want errEntry", name, i, err)
			}
			for bit := range 8 {
				damaged := append([]byte(nil), whole...)
				damaged[i] ^= 1 << bit
				if _, err := decodeEntry(damaged, version.NewestRules); !errors.Is(err, errEntry) {
					t.Fatalf("decodeEntry(%s, bit %d of byte %d flipped) = %v, want errEntry",
						name, bit, i, err)
				}
			}
		}
	}
}

// withChecksum appends the correct checksum to a body, so that decoding reaches the fields.
func withChecksum(body []byte) []byte {
	return binary.LittleEndian.AppendUint32(append([]byte(nil), body...),
		crc32.Checksum(body, codec.Castagnoli))
}

func TestEntryRefusesUnknownFields(t *testing.T) {
	t.Parallel()
	head := func(commands ...byte) []byte {
		return append(make([]byte, timeBytes, 64), commands...)
	}
	tests := []struct {
		name string
		body []byte
	}{
		{"a format before that of 0.1.0", append([]byte{plainFormat - 1}, head()...)},
		{"a time before 1970", append([]byte{clockedFormat, 0}, make([]byte, 3*timeBytes)...)},
		{
			"a wrapped command without rules",
			append([]byte{plainFormat}, head(6, kindVersioned, 0, 0, kindMember, 0, 0)...),
		},
		{
			"a command that is wrapped twice",
			append([]byte{plainFormat},
				head(9, kindVersioned, 1, 0, kindVersioned, 1, 0, kindMember, 0, 0)...),
		},
		{
			"a caller on a non-write command",
			append([]byte{plainFormat},
				head(9, kindVersioned, 1, 0, kindNamed, 1, 'a', kindMember, 0, 0)...),
		},
		{
			"two callers",
			append([]byte{plainFormat}, head(append([]byte{
				10 + 17, kindVersioned, 1, 0, kindNamed, 1, 'a', kindNamed, 1, 'b', kindWrite,
			}, make([]byte, 17)...)...)...),
		},
		{
			"a caller without a rules version",
			append([]byte{plainFormat}, head(append([]byte{
				4 + 17, kindNamed, 1, 'a', kindWrite,
			}, make([]byte, 17)...)...)...),
		},
		{"an unknown kind", append([]byte{plainFormat}, head(1, 99)...)},
		{"an empty command", append([]byte{plainFormat}, head(0)...)},
		{
			"a length beyond the end",
			append([]byte{plainFormat}, head(0xff, 0xff, 0xff, 0xff, 0x0f, kindWrite)...),
		},
		{"an unterminated length", append([]byte{plainFormat}, head(0xff, 0xff)...)},
		{"invalid boolean", append([]byte{plainFormat}, head(4, kindMember, 2, 0, 'a')...)},
		{"a truncated term start", append([]byte{plainFormat}, head(3, kindTermStart, 1, 2)...)},
		{
			"an overlong term start",
			append([]byte{plainFormat},
				head(append([]byte{42, kindTermStart}, make([]byte, 41)...)...)...),
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if _, err := decodeEntry(
				withChecksum(tt.body), version.NewestRules,
			); !errors.Is(err, errEntry) {
				t.Errorf("decodeEntry() = %v, want errEntry", err)
			}
		})
	}
}

// TestEntryFormatsAreStable compares encoded entries with golden bytes, because replicas that run
// other versions must be able to read them.
func TestEntryFormatsAreStable(t *testing.T) {
	t.Parallel()
	write := Command{Write: &WriteCommand{Tenant: "shop", RequestID: requestID(firstStamp, 1),
		Events: []KeyedEvent{
			{
				Key{1, 2},
				event.Event{
					Kind:  event.Withdrawn,
					Scope: event.Scope{Permissions: []string{"newsletter/email"}},
				},
			},
		}}}
	wrapped := Command{
		Member: &MemberCommand{ID: "n1"}, Rules: version.RetractionRules, Writer: "v0.2.0",
	}
	tests := []struct {
		name  string
		entry []byte
		want  string
	}{
		{"format 2, as release 0.1.0 writes it", EncodeEntry(firstStamp, []Command{write}),
			"0200505c18a30100003d0101a3185c5000700080000000000000010473686f70000000000000000100" +
				"00000000000002160105000101106e6577736c65747465722f656d61696c1fe0b866"},
		{"format 3 with a wrapped command",
			EncodeClockedEntry(exampleTimes, "v0.2.0", []Command{wrapped}),
			"030676302e322e3000505c18a3010000a0655b18a3010000407b5a18a30100000e06010676302e322e" +
				"300400006e31df445496"},
	}
	for _, tt := range tests {
		if got := hex.EncodeToString(tt.entry); got != tt.want {
			t.Errorf("encoded entry (%s):\n got %s\nwant %s", tt.name, got, tt.want)
		}
	}
}

// TestNewerEntriesNameTheVersionToInstall decodes entries as a later version would write them.
func TestNewerEntriesNameTheVersionToInstall(t *testing.T) {
	t.Parallel()
	later := exampleCommands()[:1]
	later[0].Rules, later[0].Writer = nextRules, "v9.8.7"
	tests := []struct {
		name  string
		entry []byte
	}{
		{"a command by newer rules", EncodeEntry(firstStamp, later)},
		{
			"an entry of a newer format",
			withChecksum(append(appendBytes([]byte{clockedFormat + 1}, []byte("v9.8.7")),
				"anything"...)),
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			_, err := decodeEntry(tt.entry, version.NewestRules)
			if !errors.Is(err, errEntry) || !errors.Is(err, ErrFormat) ||
				!strings.Contains(err.Error(), "install v9.8.7") {
				t.Errorf("decodeEntry() = %v, want errEntry and ErrFormat mentioning \"install "+
					"v9.8.7\"", err)
			}
		})
	}
}

// FuzzDecodeEntry checks that decoding never panics, and that every decoded entry survives a round
// trip.
func FuzzDecodeEntry(f *testing.F) {
	f.Add(EncodeEntry(firstStamp, nil))
	for _, c := range exampleCommands() {
		for _, entry := range exampleEntries([]Command{c}) {
			f.Add(entry)
		}
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		for _, entry := range [][]byte{text, withChecksum(text)} {
			d, err := decodeEntry(entry, version.NewestRules)
			if err != nil {
				continue
			}
			encoded := EncodeEntry(d.Stamp, commandsOf(d))
			if d.clocked {
				encoded = EncodeClockedEntry(d.EntryTimes, "", commandsOf(d))
			}
			twice, err := decodeEntry(encoded, version.NewestRules)
			if err != nil || len(twice.commands) != len(d.commands) ||
				twice.EntryTimes != d.EntryTimes {
				t.Fatalf("round trip of %x via %x = %d commands, %v, want the same times and "+
					"command count", entry, encoded, len(twice.commands), err)
			}
		}
	})
}
