package store

import (
	"cmp"
	"encoding/binary"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// tenant returns the named tenant, including uncommitted changes. An unknown tenant is assigned the
// next number, which isn't reserved until putTenant is called.
func (txn *entryTxn) tenant(name string) policy.Tenant {
	if t := cmp.Or(txn.tenants[name], txn.tenantsBefore[name]); t != nil {
		return *t
	}
	return policy.Tenant{Name: name, Number: txn.nextTenant}
}

// putTenant adds a new or changed tenant to the transaction.
func (txn *entryTxn) putTenant(tenant policy.Tenant) {
	if tenant.Number == txn.nextTenant {
		txn.nextTenant++
	}
	txn.tenants[tenant.Name] = &tenant
}

// tenantWithNames returns a write's tenant with all of the write's names interned. It adds a new or
// changed tenant to the transaction.
func tenantWithNames(txn *entryTxn, write *WriteCommand) (policy.Tenant, error) {
	tenant := txn.tenant(write.Tenant)
	if tenant.Number > rules.MaxTenant {
		return policy.Tenant{}, ErrTooManyTenants
	}

	namesBefore := tenant.Names
	for i := range write.Events {
		ev := &write.Events[i].Event
		names, err := tenant.Names.AddScope(ev.Scope)
		switch {
		case err == nil:
			tenant.Names = names
		case ev.IsDenial():
			// The name table is full. A blocking event is still written, and applies to everything.
		default:
			return policy.Tenant{}, err
		}
	}

	hasNewNames := tenant.Names != namesBefore
	if hasNewNames && tenant.Policy != nil {
		tenant.Policy = tenant.Policy.WithNames(namesBefore, tenant.Names)
	}
	if isNew := tenant.Number == txn.nextTenant; isNew || hasNewNames {
		txn.putTenant(tenant)
	}
	return tenant, nil
}

// tenantsAfter returns all tenants by name, including the entry's changes. The map and its tenants
// are copy-on-write, because checks read them without a lock.
func (txn *entryTxn) tenantsAfter() map[string]*policy.Tenant {
	hasNewEpoch := txn.state.head.Load().Revision.Epoch != txn.meta.epoch
	if len(txn.tenants) == 0 && !hasNewEpoch {
		return txn.tenantsBefore
	}

	after := make(map[string]*policy.Tenant, len(txn.tenantsBefore)+len(txn.tenants))
	for name, tenant := range txn.tenantsBefore {
		if hasNewEpoch {
			tenant = new(*tenant)
			tenant.Epoch = txn.meta.epoch
		}
		after[name] = tenant
	}
	for name, tenant := range txn.tenants {
		tenant.Epoch = txn.meta.epoch // a later TermStart in this entry may have set the epoch
		after[name] = tenant
	}
	return after
}

// tenantsByNumber returns the tenants, including the entry's changes, keyed by number.
func (txn *entryTxn) tenantsByNumber() map[uint32]*policy.Tenant {
	tenants := map[uint32]*policy.Tenant{}
	for _, tenant := range txn.tenantsAfter() {
		tenants[tenant.Number] = tenant
	}
	return tenants
}

// writeTenants writes the new tenants, and the new names of all tenants, to the batch.
func (txn *entryTxn) writeTenants() {
	for name, tenant := range txn.tenants {
		storedNames := 0
		if old, found := txn.tenantsBefore[name]; found {
			// The name table is append-only, so the old names are already in the ledger.
			storedNames = old.Names.Len()
		} else {
			key := binary.BigEndian.AppendUint32([]byte{prefixTenant}, tenant.Number)
			txn.set(key, []byte(name))
		}

		for id := storedNames + 1; id <= tenant.Names.Len(); id++ {
			kind, text := tenant.Names.Name(event.NameID(id))
			key := nameKey(nil, tenant.Number, event.NameID(id))
			txn.set(key, append([]byte{byte(kind)}, text...))
		}
	}
}

// readTenants returns all tenants by name, each with its names and its newest policy.
func readTenants(
	from pebble.Reader, epoch uint64, known rules.RuleSet,
) (map[string]*policy.Tenant, error) {
	tenants := map[string]*policy.Tenant{}
	err := scanPrefix(from, []byte{prefixTenant}, func(key, value []byte) (err error) {
		if len(key) != 1+4 {
			return fmt.Errorf("%w: invalid tenant key %x", errLedger, key)
		}
		tenant := &policy.Tenant{
			Name:   string(value),
			Number: binary.BigEndian.Uint32(key[1:]),
			Epoch:  epoch,
		}
		tenants[tenant.Name] = tenant

		if err := readNames(from, tenant); err != nil {
			return err
		}
		tenant.Policy, err = readNewestPolicy(from, tenant, known)
		return err
	})
	return tenants, err
}

// readNames interns a tenant's names in numeric order, so that each is assigned its stored number.
func readNames(from pebble.Reader, tenant *policy.Tenant) error {
	const numberBytes = 2
	prefix := nameKey(nil, tenant.Number, 0)
	prefix = prefix[:len(prefix)-numberBytes]

	return scanPrefix(from, prefix, func(key, value []byte) error {
		if len(key) != len(prefix)+numberBytes || len(value) < 1 {
			return fmt.Errorf("%w: invalid name entry %x", errLedger, key)
		}
		kind, text := event.NameKind(value[0]), string(value[1:])
		names, err := tenant.Names.Add(kind, text)
		if err != nil {
			return fmt.Errorf("%w: invalid name entry %x: %w", errLedger, key, err)
		}
		tenant.Names = names

		stored := event.NameID(binary.BigEndian.Uint16(key[len(prefix):]))
		if id := names.ID(kind, text); id != stored {
			return fmt.Errorf("%w: name entry %x has unexpected id %d", errLedger, key, id)
		}
		return nil
	})
}
