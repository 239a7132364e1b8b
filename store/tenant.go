package store

import (
	"cmp"
	"encoding/binary"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"github.com/consentd/consentd/consent"
)

// tenant returns a tenant with the entry's changes so far. An unknown tenant gets the next number,
// which is used up only by putTenant.
func (e *entryTxn) tenant(name string) consent.Tenant {
	if t := cmp.Or(e.tenants[name], e.tenantsBefore[name]); t != nil {
		return *t
	}
	return consent.Tenant{Name: name, Number: e.nextTenant}
}

func (e *entryTxn) putTenant(t consent.Tenant) {
	if t.Number == e.nextTenant {
		e.nextTenant++
	}
	e.tenants[t.Name] = &t
}

func (e *entryTxn) tenantsAfter() map[string]*consent.Tenant {
	known := e.tenantsBefore
	before := e.state.head.Load().Revision.Epoch
	if len(e.tenants) == 0 && before == e.meta.epoch {
		return known
	}
	after := make(map[string]*consent.Tenant, len(known)+len(e.tenants))
	for name, t := range known {
		if before != e.meta.epoch {
			of := *t
			of.Epoch = e.meta.epoch
			t = &of
		}
		after[name] = t
	}
	for name, t := range e.tenants {
		t.Epoch = e.meta.epoch // a term start may have set it after the tenant was added
		after[name] = t
	}
	return after
}

// tenantsByNumber returns the tenants after the entry.
func (e *entryTxn) tenantsByNumber() map[uint32]*consent.Tenant {
	tenants := map[uint32]*consent.Tenant{}
	for _, t := range e.tenantsAfter() {
		tenants[t.Number] = t
	}
	return tenants
}

func readTenants(
	from pebble.Reader, epoch uint64, rules consent.RuleSet,
) (map[string]*consent.Tenant, error) {
	tenants := map[string]*consent.Tenant{}
	err := scanPrefix(from, []byte{prefixTenant}, func(key, value []byte) error {
		if len(key) != 1+4 {
			return fmt.Errorf("%w: the tenant %x", ErrLedger, key)
		}
		t := &consent.Tenant{
			Name: string(value), Number: binary.BigEndian.Uint32(key[1:]), Epoch: epoch,
		}
		tenants[t.Name] = t
		prefix := nameKey(nil, t.Number, 0)
		prefix = prefix[:len(prefix)-2]
		// in the order of their numbers, so that each name gets its stored one
		if err := scanPrefix(from, prefix, func(key, value []byte) error {
			if len(key) != len(prefix)+2 || len(value) < 1 {
				return fmt.Errorf("%w: the name %x", ErrLedger, key)
			}
			id := consent.NameID(binary.BigEndian.Uint16(key[len(prefix):]))
			kind, text := consent.NameKind(value[0]), string(value[1:])
			names, err := t.Names.Add(kind, text)
			if err != nil {
				return fmt.Errorf("%w: the name %x: %w", ErrLedger, key, err)
			}
			if t.Names = names; names.ID(kind, text) != id {
				return fmt.Errorf("%w: the name %x has number %d", ErrLedger, key,
					names.ID(kind, text))
			}
			return nil
		}); err != nil {
			return err
		}
		var err error
		t.Policy, err = readNewestPolicy(from, t, rules)
		return err
	})
	return tenants, err
}
