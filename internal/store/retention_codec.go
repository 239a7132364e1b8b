package store

import (
	"encoding/binary"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/retention"
)

// tenantKey returns the key prefix followed by the tenant's number.
func tenantKey(prefix byte, tenant uint32) []byte {
	return binary.BigEndian.AppendUint32([]byte{prefix}, tenant)
}

// encodeRetention encodes a tenant's retention state:
//
//	valueFormat | three times of the clock | first deletion | last deletion | traces
//
// Each retention.Trace is encoded as Kind, Name, IsOptOut and Newest.
func encodeRetention(t *retention.Tenant) []byte {
	value := []byte{valueFormat}
	for _, at := range []consent.Time{
		t.Clock.Trusted, t.Clock.LastReading, t.Clock.SteadySince, t.FirstDeletion, t.LastDeletion,
	} {
		value = appendTime(value, at)
	}

	for _, trace := range t.Traces {
		value = appendBytes(append(value, byte(trace.Kind)), trace.Name)
		value = appendTime(appendBool(value, trace.IsOptOut), trace.Newest)
	}
	return value
}

// decodeRetention decodes the result of encodeRetention, or returns errLedger.
func decodeRetention(key, value []byte) (retention.Tenant, error) {
	in := readValue(value)
	t := retention.Tenant{
		Clock: retention.Clock{
			Trusted:     in.time(),
			LastReading: in.time(),
			SteadySince: in.time(),
		},
		FirstDeletion: in.time(),
		LastDeletion:  in.time(),
	}

	for in.more() {
		t.Traces = append(t.Traces, retention.Trace{
			Kind:     event.NameKind(in.Byte()),
			Name:     in.Text(),
			IsOptOut: in.bool(),
			Newest:   in.time(),
		})
	}
	return t, in.valueError("the retention state", key)
}

// purgedValue encodes the ledger value for a purged tenant. name is empty once the purge is
// complete.
func purgedValue(name string) []byte { return append([]byte{valueFormat}, name...) }

func readRetention(from pebble.Reader) (*retention.State, error) {
	state := new(retention.State).Clone()
	eachTenant := func(prefix byte, add func(tenant uint32, key, value []byte) error) error {
		return scanPrefix(from, []byte{prefix}, func(key, value []byte) error {
			if err := checkLength(key, len(tenantKey(prefix, 0))); err != nil {
				return err
			}
			return add(binary.BigEndian.Uint32(key[1:]), key, value)
		})
	}

	err := eachTenant(prefixRetention, func(tenant uint32, key, value []byte) (err error) {
		state.Tenants[tenant], err = decodeRetention(key, value)
		return err
	})
	if err != nil {
		return nil, err
	}

	err = eachTenant(prefixPurged, func(tenant uint32, key, value []byte) error {
		in := readValue(value)
		state.Purged[tenant] = string(in.takeRest())
		return in.valueError("the purged tenant", key)
	})
	return state, err
}

func appendRetentionCommand(dst []byte, c *retention.Command) []byte {
	dst = append(dst, byte(c.Step))
	dst = appendUint64(dst, c.Epoch)
	dst = binary.AppendUvarint(dst, uint64(c.Tenant))
	dst = binary.AppendVarint(dst, c.Policy)
	dst = binary.AppendUvarint(appendTime(dst, c.Floor), c.Scanned)
	return appendKeys(dst, c.Subjects)
}

func decodeRetentionCommand(in *fieldReader) *retention.Command {
	step := retention.Step(in.Byte())
	epoch := in.uint64()
	tenant := in.Uvarint()
	if step >= retention.Steps || tenant > rules.MaxTenant {
		in.Fail(fmt.Errorf("unknown retention step %d or tenant %d: upgrade consentd",
			step, tenant))
	}

	return &retention.Command{
		Step:     step,
		Epoch:    epoch,
		Tenant:   uint32(tenant),
		Policy:   in.Varint(),
		Floor:    in.time(),
		Scanned:  in.Uvarint(),
		Subjects: in.remainingKeys(),
	}
}
