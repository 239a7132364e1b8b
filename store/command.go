package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/consentd/consentd/consent"
)

// Command is one change of the replicated state. Exactly one of its pointers is set.
type Command struct {
	Write     *WriteCommand
	Policy    *PolicyCommand
	TermStart *TermStart
	Member    *MemberCommand
	Restore   *RestoreCommand
	Refold    *RefoldCommand
	Import    *ImportCommand
	Bound     *BoundCommand

	// Rules are the rules by which the command is applied. Writer is the version of the program
	// that proposed it; it is encoded only with rules that the first release doesn't know.
	Rules  consent.Rules
	Writer string
}

// Needs returns the oldest rules that apply the command as intended. Replicas of all versions then
// apply it alike. It returns a *consent.PolicyError for a policy that no rules accept.
func (c *Command) Needs(known consent.RuleSet) (consent.Rules, error) {
	switch {
	case c.Policy != nil:
		needs, err := known.ForPolicy(c.Policy.Document)
		if len(c.Policy.Note) > 0 {
			needs = max(needs, consent.SixthRules)
		}
		return needs, err
	case c.Write != nil:
		needs := c.Rules
		if c.Write.Import {
			needs = max(needs, consent.SecondRules)
		}
		if c.Write.ImportNumber != 0 {
			needs = max(needs, consent.FourthRules)
		}
		for i := range c.Write.Events {
			needs = max(needs, c.Write.Events[i].Event.RequiredRules())
		}
		return needs, nil
	case c.Refold != nil:
		return max(c.Rules, consent.SecondRules), nil
	case c.Import != nil:
		return max(c.Rules, consent.FourthRules), nil
	case c.Bound != nil:
		return max(c.Rules, consent.FifthRules), nil
	default:
		return c.Rules, nil
	}
}

// WriteCommand writes events of one tenant, all or none.
type WriteCommand struct {
	Tenant    string
	RequestID consent.RequestID
	Events    []KeyedEvent
	Import    bool // an import: the events' own times are authoritative
	// ImportNumber is that of an import that can be undone, or 0. Rows has its events' rows.
	ImportNumber uint64
	Rows         []uint64

	// Caller is the name that the events' history gives for the writer. The outcome doesn't depend
	// on it. It is encoded only with rules that the first release doesn't know.
	Caller string
}

// OnlyDenies reports whether the write has events, and all of them are denials. Such a write is
// accepted when others aren't: on a nearly full disk, and during a restore.
func (w *WriteCommand) OnlyDenies() bool {
	return len(w.Events) > 0 && !slices.ContainsFunc(w.Events, func(e KeyedEvent) bool {
		return !e.Event.IsDenial()
	})
}

// HasDenials reports whether any event is a denial. w may be nil.
func (w *WriteCommand) HasDenials() bool {
	return w != nil && slices.ContainsFunc(w.Events, func(e KeyedEvent) bool {
		return e.Event.IsDenial()
	})
}

// KeyedEvent is an event and the pseudonym of its subject.
type KeyedEvent struct {
	Key   Key
	Event consent.Event
}

// PolicyCommand makes a document the tenant's newest policy, unless it already is.
type PolicyCommand struct {
	Tenant    string
	RequestID consent.RequestID
	Document  []byte
	ETag      string // if not empty: the version that must be the newest, or consent.ETagNone
	Caller    string // of a decoded command: see WithCaller
	Note      []byte // see consent.PolicyVersion
}

// TermStart is the first command of a new leader.
type TermStart struct {
	Term       uint64
	CheckValue [16]byte // of the pseudonym key; the first one is kept, and a different one refused
	Epoch      uint64   // becomes the epoch if there is none yet

	// Bound, in whole milliseconds, becomes the staleness bound if there is none yet.
	Bound time.Duration
}

// MemberCommand sets whether a member of the cluster stays a learner.
type MemberCommand struct {
	ID           string
	StaysLearner bool // the member isn't promoted to voter automatically
	Removed      bool // the member was removed, and its setting with it
}

// BoundCommand changes the cluster's staleness bound. With a Bound of 0, it ends the time in which
// a write takes effect only after the former bound.
type BoundCommand struct {
	Bound     time.Duration // in whole milliseconds
	LoweredAt uint64        // the log index since which the former bound has passed
}

// A command is encoded as its kind and its fields in order. Integers are little-endian; lengths and
// counts are varints. A command that the first release can't apply is wrapped:
//
//	kindVersioned | rules | length and version of the program that wrote it | command
//
// So the first release can apply the log for as long as no command needs newer rules. In such a
// wrapper, a write may follow the name of its caller, and from SixthRules on a policy too:
//
//	kindNamed | length and name | write
//
// An import that can be undone follows its number, and for each event the difference of its row
// from that of the event before it:
//
//	kindNumbered | number | length and differences | write
//
// From SixthRules on, a policy may follow its note:
//
//	kindNoted | length and note | policy
//
// All of these come before the payload, whose hash recognizes a repeated request.
const (
	kindWrite     = 1
	kindPolicy    = 2
	kindTermStart = 3
	kindMember    = 4
	kindRestore   = 5
	kindVersioned = 6
	kindImport    = 7 // a write with Import set
	kindRefold    = 8
	kindNamed     = 9
	kindNumbered  = 10
	kindUndo      = 11 // an ImportCommand
	kindBound     = 12
	kindNoted     = 13
)

// EncodeCommand returns the encoding of one command, as EntryOf and ClockedEntryOf take it.
func EncodeCommand(c Command) []byte {
	const head, perEvent = 64, 128 // mostly enough to avoid a second allocation
	size := head
	if c.Write != nil {
		size += perEvent * len(c.Write.Events)
	}
	dst := make([]byte, 0, size)
	if c.Rules != consent.FirstRules {
		caller := ""
		if c.Write != nil {
			caller = c.Write.Caller
		}
		dst = appendHeaders(dst, c.Rules, c.Writer, caller)
		if c.Write != nil && c.Write.ImportNumber != 0 {
			rows, last := make([]byte, 0, 2*len(c.Write.Events)), uint64(0)
			for i := range c.Write.Events {
				row := c.Write.row(i)
				rows = binary.AppendVarint(rows, int64(row-last)) //nolint:gosec // it wraps back
				last = row
			}
			dst = binary.AppendUvarint(append(dst, kindNumbered), c.Write.ImportNumber)
			dst = appendBytes(dst, rows)
		}
	}
	switch {
	case c.Write != nil && c.Write.Import:
		return appendWrite(append(dst, kindImport), c.Write)
	case c.Write != nil:
		return appendWrite(append(dst, kindWrite), c.Write)
	case c.Refold != nil:
		return appendKeys(append(dst, kindRefold), c.Refold.Subjects)
	case c.Import != nil:
		dst = binary.AppendUvarint(append(dst, kindUndo), c.Import.Number)
		return appendKeys(appendBytes(dst, []byte(c.Import.Tenant)), c.Import.Subjects)
	case c.Bound != nil:
		dst = binary.LittleEndian.AppendUint64(append(dst, kindBound),
			uint64(c.Bound.Bound.Milliseconds()))
		return binary.LittleEndian.AppendUint64(dst, c.Bound.LoweredAt)
	case c.Policy != nil:
		if len(c.Policy.Note) > 0 {
			dst = appendBytes(append(dst, kindNoted), c.Policy.Note)
		}
		dst = append(append(dst, kindPolicy), c.Policy.RequestID[:]...)
		dst = appendBytes(dst, []byte(c.Policy.Tenant))
		dst = appendBytes(dst, []byte(c.Policy.ETag))
		return append(dst, c.Policy.Document...)
	case c.TermStart != nil:
		dst = append(dst, kindTermStart)
		dst = binary.LittleEndian.AppendUint64(dst, c.TermStart.Term)
		dst = binary.LittleEndian.AppendUint64(dst, c.TermStart.Epoch)
		dst = binary.LittleEndian.AppendUint64(dst, uint64(c.TermStart.Bound.Milliseconds()))
		return append(dst, c.TermStart.CheckValue[:]...)
	case c.Member != nil:
		dst = appendBool(append(dst, kindMember), c.Member.StaysLearner)
		return append(appendBool(dst, c.Member.Removed), c.Member.ID...)
	case c.Restore != nil:
		return appendRestore(append(dst, kindRestore), c.Restore, c.Rules)
	}
	panic("store: a command without content")
}

func appendKeys(dst []byte, keys []Key) []byte {
	for _, key := range keys {
		dst = appendKey(dst, key)
	}
	return dst
}

// WithRules returns an encoded command with rules and a writer's version in place of its own.
func WithRules(text []byte, rules consent.Rules, writer string) []byte {
	return WithCaller(text, "", rules, writer)
}

// WithCaller returns an encoded command without a caller, wrapped with the caller's name, and with
// rules and the writer's version in place of its own.
func WithCaller(text []byte, caller string, rules consent.Rules, writer string) []byte {
	const maxHeaders = 2 + 3*binary.MaxVarintLen32
	wrapped := make([]byte, 0, maxHeaders+len(writer)+len(caller)+len(text))
	in := fieldReader{rest: text}
	if text[0] == kindVersioned {
		in.byte()
		in.uvarint() // its rules
		in.bytes()   // its writer
	}
	return append(appendHeaders(wrapped, rules, writer, caller), in.rest...)
}

// appendHeaders appends what wraps a command. caller is empty for none.
func appendHeaders(dst []byte, rules consent.Rules, writer, caller string) []byte {
	dst = binary.AppendUvarint(append(dst, kindVersioned), uint64(rules))
	dst = appendBytes(dst, []byte(writer))
	if caller != "" {
		dst = appendBytes(append(dst, kindNamed), []byte(caller))
	}
	return dst
}

func appendWrite(dst []byte, w *WriteCommand) []byte {
	dst = append(dst, w.RequestID[:]...)
	dst = appendBytes(dst, []byte(w.Tenant))
	var buf [256]byte // mostly enough to avoid an allocation
	event := buf[:0]
	for i := range w.Events {
		dst = appendKey(dst, w.Events[i].Key)
		event = consent.AppendEvent(event[:0], w.Events[i].Event)
		dst = appendBytes(dst, event)
	}
	return dst
}

// The options of a restore, as bits of one byte. Older versions know only the first.
const (
	restoreReplaces     = 1
	restoreKeepsDenials = 2
	restoreHasSize      = 4
)

// DecodeCommand decodes the result of EncodeCommand, or returns ErrEntry.
func DecodeCommand(text []byte) (Command, error) {
	return DecodeCommandBy(text, consent.KnownRules().Newest)
}

// DecodeCommandBy is DecodeCommand for a version that knows rules up to known.
func DecodeCommandBy(text []byte, known consent.Rules) (Command, error) {
	c, err := decodeCommand(text, known)
	if err != nil {
		return Command{}, fmt.Errorf("%w: %w", ErrEntry, err)
	}
	return c.Command, nil
}

// decodedCommand is a command and the hash of its payload. The hash distinguishes a repeated
// request from a reused request id.
type decodedCommand struct {
	Command
	payload payloadHash
}

// decodeCommand returns a command, or an error if it needs newer rules than known.
func decodeCommand(text []byte, known consent.Rules) (decodedCommand, error) {
	in := fieldReader{rest: text}
	c := decodedCommand{}
	if len(text) > 0 && text[0] == kindVersioned && known > consent.FirstRules {
		in.rest = in.rest[1:]
		number := in.uvarint()
		c.Rules, c.Writer = consent.Rules(number), string(in.bytes()) //nolint:gosec // checked below
		switch {
		case in.err != nil:
		case number > uint64(known):
			in.fail(&newerVersionError{fmt.Sprintf("a command by rules %d", number), c.Writer})
		case c.Rules == consent.FirstRules:
			in.fail(errors.New("it is wrapped, and names no rules"))
		}
	}
	kind, caller := in.byte(), ""
	if kind == kindNamed && c.Rules >= consent.SecondRules {
		caller, kind = string(in.bytes()), in.byte()
		if in.err == nil && kind != kindWrite && kind != kindImport && kind != kindNumbered &&
			(kind != kindPolicy && kind != kindNoted || c.Rules < consent.SixthRules) {
			in.fail(fmt.Errorf("it names a caller, and is of kind %d, which writes no event", kind))
		}
	}
	var note []byte
	if kind == kindNoted && c.Rules >= consent.SixthRules {
		if note, kind = in.bytes(), in.byte(); in.err == nil && kind != kindPolicy {
			in.fail(fmt.Errorf("it has a note, and is of kind %d, which puts no policy", kind))
		}
	}
	var number uint64
	var rows fieldReader
	if kind == kindNumbered && c.Rules >= consent.FourthRules {
		number, rows.rest, kind = in.uvarint(), in.bytes(), in.byte()
		if in.err == nil && (kind != kindImport || number == 0) {
			in.fail(fmt.Errorf("it is part of the import %d, and is of kind %d", number, kind))
		}
	}
	switch {
	case in.err != nil:
	case kind == kindWrite, kind == kindImport && c.Rules >= consent.SecondRules:
		c.Write = &WriteCommand{
			RequestID: consent.RequestID(in.array()), Import: kind == kindImport, Caller: caller,
			ImportNumber: number,
		}
		c.payload = hashPayload(in.rest)
		decodeWrite(&in, &rows, c.Write)
	case kind == kindPolicy:
		c.Policy = &PolicyCommand{RequestID: consent.RequestID(in.array()), Caller: caller, Note: note}
		c.payload = hashPayload(in.rest)
		c.Policy.Tenant, c.Policy.ETag = string(in.bytes()), string(in.bytes())
		c.Policy.Document, in.rest = in.rest, nil
	case kind == kindTermStart:
		c.TermStart = &TermStart{
			Term: in.uint64(), Epoch: in.uint64(), Bound: in.milliseconds(), CheckValue: in.array(),
		}
	case kind == kindMember:
		c.Member = &MemberCommand{StaysLearner: in.bool(), Removed: in.bool(), ID: string(in.rest)}
		in.rest = nil
	case kind == kindRestore:
		c.Restore = decodeRestore(&in, c.Rules)
	case kind == kindRefold && c.Rules >= consent.SecondRules:
		c.Refold = new(RefoldCommand)
		for len(in.rest) > 0 {
			c.Refold.Subjects = append(c.Refold.Subjects, in.key())
		}
	case kind == kindUndo && c.Rules >= consent.FourthRules:
		c.Import = &ImportCommand{Number: in.uvarint(), Tenant: string(in.bytes())}
		for len(in.rest) > 0 {
			c.Import.Subjects = append(c.Import.Subjects, in.key())
		}
	case kind == kindBound && c.Rules >= consent.FifthRules:
		c.Bound = &BoundCommand{Bound: in.milliseconds(), LoweredAt: in.uint64()}
	default:
		return c, fmt.Errorf("kind %d is unknown: upgrade", kind)
	}
	if in.err == nil && len(in.rest) > 0 {
		in.err = fmt.Errorf("%d bytes are left over", len(in.rest))
	}
	return c, in.err
}

// decodeWrite decodes a write after its request id, and the rows of an import's events.
func decodeWrite(in, rows *fieldReader, w *WriteCommand) {
	w.Tenant = string(in.bytes())
	for len(in.rest) > 0 && in.err == nil {
		var e KeyedEvent
		e.Key = in.key()
		text := in.bytes()
		if in.err == nil {
			e.Event, in.err = consent.DecodeEvent(text)
		}
		w.Events = append(w.Events, e)
	}
	if w.ImportNumber == 0 {
		return
	}
	w.Rows = make([]uint64, len(w.Events))
	last := uint64(0)
	for i := range w.Rows {
		last += uint64(rows.varint()) //nolint:gosec // it wraps back
		w.Rows[i] = last
	}
	if in.err == nil && (rows.err != nil || len(rows.rest) > 0) {
		in.fail(errors.New("its rows don't match its events"))
	}
}

// row returns the row of the event at an index, or 0 if it isn't known.
func (w *WriteCommand) row(at int) uint64 {
	if at < len(w.Rows) {
		return w.Rows[at]
	}
	return 0
}

func appendRestore(dst []byte, c *RestoreCommand, by consent.Rules) []byte {
	options := byte(0)
	if c.Replace {
		options |= restoreReplaces
	}
	if c.KeepDenials {
		options |= restoreKeepsDenials
	}
	if c.Size != 0 && by >= consent.FifthRules {
		options |= restoreHasSize
	}
	dst = append(dst, byte(c.Step), options)
	dst = binary.LittleEndian.AppendUint64(dst, c.Epoch)
	dst = binary.LittleEndian.AppendUint64(dst, c.Offset)
	dst = append(dst, c.Sum[:]...)
	if options&restoreHasSize != 0 {
		dst = binary.LittleEndian.AppendUint64(dst, c.Size)
	}
	return append(dst, c.Piece...)
}

func decodeRestore(in *fieldReader, by consent.Rules) *RestoreCommand {
	step, options, known := RestoreStep(in.byte()), in.byte(), byte(restoreReplaces)
	if by >= consent.ThirdRules {
		known |= restoreKeepsDenials
	}
	if by >= consent.FifthRules {
		known |= restoreHasSize
	}
	if step >= restoreSteps || options&^known != 0 {
		in.fail(fmt.Errorf("step %d of a restore with options %d is unknown: upgrade", step, options))
	}
	c := &RestoreCommand{
		Step: step, Replace: options&restoreReplaces != 0,
		KeepDenials: options&restoreKeepsDenials != 0, Epoch: in.uint64(), Offset: in.uint64(),
	}
	copy(c.Sum[:], in.take(uint64(len(c.Sum))))
	if options&restoreHasSize != 0 {
		c.Size = in.uint64()
	}
	c.Piece, in.rest = in.rest, nil
	return c
}
