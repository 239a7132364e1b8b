package cli

import (
	"context"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// countTimeout is the timeout for counting the ids of a whole tenant.
const countTimeout = 10 * time.Minute

// Purge is a prepared request to delete a tenant completely.
type Purge struct {
	Subjects uint64 // number of ids in the tenant

	tenant, token string
}

// PreparePurge counts a tenant's ids without deleting anything. It fails if the caller isn't
// authorized to purge.
func (c *Context) PreparePurge(ctx context.Context, tenant string) (Purge, error) {
	request := &consentv1.PurgeTenantRequest{Tenant: tenant, ValidateOnly: true}
	var reply *consentv1.PurgeTenantResponse
	err := c.CallWithin(ctx, max(c.Timeout, countTimeout),
		func(ctx context.Context, server *Connection) (err error) {
			reply, err = server.Cluster.PurgeTenant(ctx, request)
			return err
		})
	return Purge{Subjects: reply.GetSubjects(), tenant: tenant, token: reply.GetToken()}, err
}

// Purge deletes a tenant, and waits until the leader has deleted all its records.
func (c *Context) Purge(ctx context.Context, purge Purge) error {
	request := &consentv1.PurgeTenantRequest{Tenant: purge.tenant, Token: purge.token}
	var reply *consentv1.PurgeTenantResponse
	wait := func(ctx context.Context, server *Connection) error {
		return server.Retry(ctx, func(ctx context.Context) (err error) {
			reply, err = server.Cluster.PurgeTenant(ctx, request)
			return err
		})
	}

	for isFirst := true; !reply.GetDone(); isFirst = false {
		if err := c.CallWithin(ctx, max(c.Timeout, pageTimeout), wait); err != nil {
			return err
		}
		if isFirst && !reply.GetDone() {
			c.Messagef("tenant removed, waiting for its records to be deleted. Deletion " +
				"continues in the background if you interrupt this command")
		}
	}
	return nil
}
