package nearcache

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/version"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// errTenant is returned for an invalid tenant, for example if its policy has keys that this version
// doesn't know. An incomplete policy is never used.
var errTenant = errors.New("invalid tenant in the change stream")

// errNameID is returned for a name id that overflows 16 bits. Truncating it would identify another
// name.
var errNameID = fmt.Errorf("%w: name id exceeds %d", errTenant, math.MaxUint16)

// tenantOf decodes m into a tenant for the given epoch.
func tenantOf(m *consentv1.WatchTenant, epoch uint64) (*policy.Tenant, error) {
	t := &policy.Tenant{Name: m.GetName(), Number: m.GetNumber(), Epoch: epoch}
	number := m.GetPolicyVersion()
	switch {
	case t.Name == "" || t.Number > rules.MaxTenant:
		return nil, fmt.Errorf("%w: empty name or invalid number %d", errTenant, t.Number)
	case number < 0 || (number == 0) != (len(m.GetPolicyDocument()) == 0):
		return nil, fmt.Errorf("%w: invalid policy version %d for a policy document of %d bytes",
			errTenant, number, len(m.GetPolicyDocument()))
	case number == 0:
		return t, nil // the tenant has no policy yet
	}

	parsed, err := rules.ParsePolicyBy(m.GetPolicyDocument(), version.Rules(m.GetPolicyRules()))
	if err != nil {
		return nil, fmt.Errorf("%w: policy version %d: %w", errTenant, number, err)
	}
	bindings, err := bindingsOf(m)
	if err != nil {
		return nil, err
	}
	if t.Policy, err = parsed.BindTo(number, bindings); err != nil {
		return nil, fmt.Errorf("%w: policy version %d: %w", errTenant, number, err)
	}

	sameAddress, err := sameAddressOf(m)
	if err != nil {
		return nil, err
	}
	if len(sameAddress) > 0 {
		t.Policy = t.Policy.WithSameAddress(sameAddress)
	}
	return t, nil
}

// bindingsOf decodes the mapping from permission names to the numeric ids used in records.
func bindingsOf(m *consentv1.WatchTenant) (map[string]policy.Binding, error) {
	bindings := make(map[string]policy.Binding, len(m.GetPermissions()))
	for _, p := range m.GetPermissions() {
		if max(p.GetId(), p.GetPurposeId(), p.GetChannelId()) > math.MaxUint16 {
			return nil, errNameID
		}
		bindings[p.GetName()] = policy.Binding{
			ID:        event.NameID(p.GetId()),
			PurposeID: event.NameID(p.GetPurposeId()),
			ChannelID: event.NameID(p.GetChannelId()),
		}
	}
	return bindings, nil
}

// sameAddressOf decodes a tenant's direct marketing permissions, grouped by channel.
func sameAddressOf(m *consentv1.WatchTenant) (map[event.NameID][]policy.ScopeID, error) {
	byChannel := map[event.NameID][]policy.ScopeID{}
	for _, same := range m.GetSameAddress() {
		ids, purposes := same.GetIds(), same.GetPurposeIds()
		if len(ids) != len(purposes) || same.GetChannelId() > math.MaxUint16 ||
			!slices.IsSorted(ids) {
			return nil, fmt.Errorf("%w: invalid direct marketing list for a channel", errTenant)
		}

		channel := event.NameID(same.GetChannelId())
		for i := range ids {
			if max(ids[i], purposes[i]) > math.MaxUint16 {
				return nil, errNameID
			}
			byChannel[channel] = append(byChannel[channel], policy.ScopeID{
				ID:        event.NameID(ids[i]),
				PurposeID: event.NameID(purposes[i]),
			})
		}
	}
	return byChannel, nil
}

var errBuckets = errors.New("invalid buckets in the change stream")

// appendBuckets decodes a strictly ascending list of delta-encoded varint buckets, and appends it
// to dst. It returns errBuckets for invalid input, because the cache then can't tell which subjects
// changed.
func appendBuckets(dst []uint32, encoded []byte) ([]uint32, error) {
	var bucket uint64
	for at := 0; at < len(encoded); {
		difference, n := binary.Uvarint(encoded[at:])
		switch {
		case n <= 0:
			return dst, fmt.Errorf("%w: bad varint at byte %d of %d", errBuckets, at, len(encoded))
		case difference == 0 && at > 0:
			return dst, fmt.Errorf("%w: duplicate bucket", errBuckets)
		case difference >= event.Buckets || bucket+difference >= event.Buckets:
			return dst, fmt.Errorf("%w: bucket exceeds %d", errBuckets, event.Buckets-1)
		}

		bucket += difference
		dst = append(dst, uint32(bucket))
		at += n
	}
	return dst, nil
}
