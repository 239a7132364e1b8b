package peerstate

import (
	"encoding/base64"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/consentd/consentd/cluster/internal/datadir"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"google.golang.org/protobuf/proto"
)

// stoppedLine is the prefix of a stop notice in datadir.NotesFile. It is followed by a
// base64-encoded StoppedMember. The file also has an "id rules version address start" line for each
// member, and ends with a checksum.
const stoppedLine = "stopped "

// writeFile replaces datadir.NotesFile.
func writeFile(
	d *datadir.Dir, reported map[string]memberFacts, stopped map[string]*peerv1.StoppedMember,
) error {
	var text strings.Builder
	for _, id := range slices.Sorted(maps.Keys(reported)) {
		facts := reported[id]
		fmt.Fprintf(&text, "%s %d %q %q %q\n",
			id, facts.rules, facts.version, facts.address, facts.start)
	}
	for _, id := range slices.Sorted(maps.Keys(stopped)) {
		raw, err := proto.Marshal(stopped[id])
		if err != nil {
			return err
		}
		text.WriteString(stoppedLine + base64.StdEncoding.EncodeToString(raw) + "\n")
	}
	return d.WriteChecked(datadir.NotesFile, text.String())
}

// readFile parses datadir.NotesFile. A missing or damaged file is treated as empty, because the
// members are polled again anyway.
func readFile(d *datadir.Dir) (
	reported map[string]memberFacts, stopped map[string]*peerv1.StoppedMember,
) {
	reported = map[string]memberFacts{}
	stopped = map[string]*peerv1.StoppedMember{}
	lines, isIntact := d.ReadChecked(datadir.NotesFile)
	if !isIntact {
		return reported, stopped
	}

	for line := range strings.Lines(lines) {
		if note := parseStoppedLine(line); note != nil {
			stopped[note.GetNodeId()] = note
			continue
		}

		// Files of older releases have only the first three fields.
		var id string
		var facts memberFacts
		fields, _ := fmt.Sscanf(line, "%s %d %q %q %q",
			&id, &facts.rules, &facts.version, &facts.address, &facts.start)
		if fields >= 3 {
			reported[id] = facts
		}
	}
	return reported, stopped
}

// parseStoppedLine decodes a stop notice from a line of datadir.NotesFile. It returns nil for other
// lines, including that of a member whose id happens to be "stopped".
func parseStoppedLine(line string) *peerv1.StoppedMember {
	encoded, ok := strings.CutPrefix(line, stoppedLine)
	if !ok {
		return nil
	}
	raw, err := base64.StdEncoding.DecodeString(strings.TrimSpace(encoded))
	if err != nil {
		return nil
	}

	note := new(peerv1.StoppedMember)
	if err := proto.Unmarshal(raw, note); err != nil {
		return nil
	}
	return note
}
