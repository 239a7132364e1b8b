package simulate

// syncDays is the sync interval, in days, for people who aren't synced nightly.
const syncDays = 90

// crmPermissions are the permissions that the CRM tracks.
var crmPermissions = []string{newsletter, partners, ads}

// crmEntry is the CRM's data about one person. A sync replays all of it, including consents that
// the person has withdrawn since.
type crmEntry struct {
	link     *statement
	order    *statement
	consents map[string]statement // latest consent per permission
	optOuts  map[string]statement // latest opt-out per permission
}

func newCRMEntry() *crmEntry {
	return &crmEntry{consents: map[string]statement{}, optOuts: map[string]statement{}}
}

// observe records a statement in the CRM. TC strings never reach the CRM.
func (c *crmEntry) observe(s statement) {
	if s.banner != ownBanner {
		return
	}

	switch s.kind {
	case granted:
		fileByPermission(c.consents, s)
	case refused, withdrawn:
		fileByPermission(c.optOuts, s)
	case linked:
		c.link = &s
	case ordered:
		c.order = &s
	case erased:
		*c = *newCRMEntry()
	}
}

// fileByPermission stores a copy of a statement for each of its permissions.
func fileByPermission(file map[string]statement, s statement) {
	for _, permission := range s.permissions {
		single := s
		single.permissions = []string{permission}
		file[permission] = single
	}
}

// export returns the statements that a sync replays. The CRM links the customer number to the
// current address, and sends the partners consent under both ids.
func (c *crmEntry) export(customer, address string, m mode) (all []statement) {
	if c.link != nil {
		link := statement{at: c.link.at, id: customer, kind: linked, linked: []string{address}}
		all = append(all, link)
	}
	if c.order != nil && c.order.id == address {
		all = append(all, *c.order)
	}

	for _, permission := range crmPermissions {
		if consent, found := c.consents[permission]; found {
			all = append(all, consent)
			if permission == partners {
				consent.id = address
				all = append(all, consent)
			}
		}

		// Replaying an old opt-out without a timestamp would override a newer consent.
		if optOut, found := c.optOuts[permission]; found && m != noTimes {
			all = append(all, optOut)
		}
	}
	return all
}
