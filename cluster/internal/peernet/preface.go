package peernet

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"unicode/utf8"
)

// Every connection between replicas starts with a preface from the side that connects:
//
//	"cnsntd\x00p", version, kind: 8 bytes, a byte, a byte
//	cluster id, id of the sender, id of the receiver: a length byte and the text, each
//
// The response is a zero byte if the connection is accepted, or a length-prefixed reason if it is
// rejected. An accepted connection then switches to the protocol selected by kind.
const (
	prefaceMagic   = "cnsntd\x00p"
	prefaceVersion = 1
	kindRaft       = 'r'
	kindGRPC       = 'g'
	maxReason      = 255 // the longest reason for a refusal, in bytes
)

var errNotReplica = errors.New("the connection isn't from a consentd replica")

// preface is the first message of a connection.
type preface struct {
	kind              byte   // kindRaft or kindGRPC
	cluster, from, to string // the ids of the cluster, the sender and the receiver
}

func (p preface) encode() []byte {
	sent := append([]byte(prefaceMagic), prefaceVersion, p.kind)
	for _, text := range []string{p.cluster, p.from, p.to} {
		sent = append(sent, byte(len(text)))
		sent = append(sent, text...)
	}
	return sent
}

// readPreface reads exactly one preface. Its error messages are sent to the peer.
func readPreface(r io.Reader) (preface, error) {
	var head [len(prefaceMagic) + 2]byte
	if n, err := io.ReadFull(r, head[:]); err != nil {
		// Return io.EOF unchanged if nothing was sent, so that the caller can ignore port probes.
		if n > 0 && errors.Is(err, io.ErrUnexpectedEOF) {
			return preface{}, errNotReplica
		}
		return preface{}, err
	}

	version, kind := head[len(prefaceMagic)], head[len(prefaceMagic)+1]
	switch {
	case bytes.HasPrefix(head[:], []byte{0x16, 0x03}): // a TLS handshake record
		return preface{}, errIsTLS
	case string(head[:len(prefaceMagic)]) != prefaceMagic:
		return preface{}, errNotReplica
	case version != prefaceVersion:
		return preface{}, fmt.Errorf("unsupported peer protocol version %d (expected %d): run "+
			"the same version of consentd on both", version, prefaceVersion)
	case kind != kindRaft && kind != kindGRPC:
		return preface{}, fmt.Errorf("unknown connection type %q: run the same version of "+
			"consentd on both replicas", kind)
	}

	p := preface{kind: kind}
	for _, field := range []*string{&p.cluster, &p.from, &p.to} {
		id, err := readID(r)
		if err != nil {
			return preface{}, err
		}
		*field = id
	}
	return p, nil
}

// readID reads the id of a node or cluster. It returns errNotReplica if the id is cut off or
// invalid.
func readID(r io.Reader) (string, error) {
	id, err := readText(r)
	switch {
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return "", errNotReplica
	case err != nil:
		return "", err
	case !ValidNodeID(id):
		return "", errNotReplica
	default:
		return id, nil
	}
}

// ReadEnds reads a preface, and returns the ids of its sender and its receiver.
func ReadEnds(r io.Reader) (from, to string, err error) {
	p, err := readPreface(r)
	return p.from, p.to, err
}

// nodeIDs matches valid node and cluster ids.
var nodeIDs = regexp.MustCompile(`^[A-Za-z0-9._-]{1,64}$`)

// ValidNodeID reports whether a string can be the id of a node: 1 to 64 letters, digits, dots,
// hyphens and underscores.
func ValidNodeID(id string) bool { return nodeIDs.MatchString(id) }

// readText reads a length byte and a string of that length.
func readText(r io.Reader) (string, error) {
	var length [1]byte
	if _, err := io.ReadFull(r, length[:]); err != nil {
		return "", err
	}
	text := make([]byte, length[0])
	_, err := io.ReadFull(r, text)
	return string(text), err
}

// writeResponse responds to a preface. An empty reason accepts the connection.
func writeResponse(w io.Writer, reason string) error {
	// Truncate at a UTF-8 character boundary.
	for len(reason) > maxReason {
		_, size := utf8.DecodeLastRuneInString(reason)
		reason = reason[:len(reason)-size]
	}

	_, err := w.Write(append([]byte{byte(len(reason))}, reason...))
	return err
}

// readResponse reads the response to a preface without reading past it. If the peer rejected the
// connection, the error includes its reason.
func readResponse(r io.Reader) error {
	reason, err := readText(r)
	switch {
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return errors.New("the other replica closed the connection without responding")
	case err != nil:
		return err
	case reason != "":
		return fmt.Errorf("the other replica refused the connection: %q", reason)
	}
	return nil
}
