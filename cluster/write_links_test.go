package cluster

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/cache/nearcache"
	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/test/testwait"
	"google.golang.org/grpc"
)

func linkOf(tb testing.TB, subject string, others ...string) backend.Write {
	tb.Helper()
	w := grant(tb, subject)
	w.Events[0].Event, w.Events[0].Linked = event.Event{Kind: event.Linked}, others
	return w
}

// TestLinkedEverywhere loads the consents for a person's ids into near caches, then links the ids.
// A withdrawal for one id must revoke all of the consents, on every replica and in every near
// cache.
func TestLinkedEverywhere(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 0, nil)
		if _, _, err := c.node("n1").PutPolicy(t.Context(), backend.PolicyPut{
			Tenant: "shop", RequestID: newRequestID(t),
			Document: []byte("purposes: {newsletter: {bases: [consent], channels: {email: {}}}}\n"),
		}); err != nil {
			t.Fatal(err)
		}
		readers := map[string]func(at consent.Revision, subject string) (allowed bool, err error){}
		addCache := func(name string, conn grpc.ClientConnInterface) {
			near, err := client.NewNearCache(nearcache.Options{Conn: conn})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { near.Close() })
			readers[name] = func(at consent.Revision, subject string) (bool, error) {
				view, err := near.View(t.Context(), consent.Consistency{AtLeast: at})
				if err != nil {
					return false, err
				}
				_, record, err := near.Lookup(t.Context(), view.Tenants["shop"], subject)
				return allowsEmail(view.Tenants["shop"], record), err
			}
		}
		for _, id := range c.ids {
			node := c.node(id)
			readers[id] = func(at consent.Revision, subject string) (bool, error) {
				view, err := node.View(t.Context(), consent.Consistency{AtLeast: at})
				if err != nil {
					return false, err
				}
				var buf rules.Buffer
				record, err := node.Record(t.Context(), view.Tenants["shop"], subject, &buf)
				return allowsEmail(view.Tenants["shop"], record), err
			}
			api, err := newChaosAPI(node)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(api.stop)
			addCache("a near cache of "+id, api.conn)
		}
		ids := []string{"anna@example.org", "customer 7", "app 3"}
		check := func(when string, at consent.Revision, want bool) {
			t.Helper()
			for name, allows := range readers {
				for _, id := range ids {
					var got bool
					testwait.For(t, name, func() bool {
						var err error
						got, err = allows(at, id)
						return err == nil
					})
					if got != want {
						t.Errorf("%s: %s: allowed(%q) = %t, want %t", when, name, id, got, want)
					}
				}
			}
		}
		var written backend.WriteResult
		for _, id := range ids {
			written = mustWrite(t, c.node("n1"), grant(t, id))
		}
		check("before the link", written.Revision, true)
		link := linkOf(t, ids[0], ids[1], ids[2])
		preview, err := c.node("n3").Preview(t.Context(), link)
		if err != nil || len(preview.Effects) != 1 || preview.Effects[0] != event.Applied {
			t.Errorf("Preview(link) = %+v, %v, want one Applied effect", preview, err)
		}
		written = mustWrite(t, c.node("n2"), link)
		if len(written.Effects) != 1 || written.Effects[0] != event.Applied {
			t.Errorf("Write(link) effects = %v, want [Applied]", written.Effects)
		}
		check("with the link", written.Revision, true)
		written = mustWrite(t, c.node("n3"), scopeWithdrawal(t, ids[1]))
		check("after the withdrawal", written.Revision, false)
		c.waitEqual()
	})
}

func allowsEmail(t *policy.Tenant, r rules.Record) bool {
	now := consent.TimeOf(time.Now()) + 1000
	return rules.Decide(
		t.Policy.Permission("newsletter/email"), r, rules.Question{}, now).Allowed
}

// TestLinkedSpellings links an address whose opt-out was recorded by release 0.1.0 under a
// non-canonical form.
func TestLinkedSpellings(t *testing.T) {
	const kept, canonical, other = "anna@xn--mller-kva.de", "anna@müller.de", "customer 7"
	n := openNode(t, memoryOptions(t, vfs.NewMem()))
	mustWrite(t, n, withdrawal(t, kept))
	mustWrite(t, n, grant(t, other))
	mustWrite(t, n, linkOf(t, other, canonical))
	tenant := n.store.Head().Tenants["shop"]
	withdrawn := func() consent.Time {
		t.Helper()
		var buf rules.Buffer
		record, err := n.Record(t.Context(), tenant, other, &buf)
		if err != nil {
			t.Fatal(err)
		}
		return record.Mark(rules.MarkWithdrawn, &policy.Permission{})
	}
	if withdrawn() == 0 {
		t.Error("linked id has no withdrawal, want the one recorded under the legacy address")
	}
	w, first := grant(t, canonical), withdrawn()
	w.Events[0].Event = event.Event{Kind: event.Unlinked}
	mustWrite(t, n, w)
	mustWrite(t, n, withdrawal(t, kept))
	if at := withdrawn(); at != first {
		t.Errorf("withdrawal time after unlinking = %s, want %s", at, first)
	}
}

// Linking an id that contains an email address also links the bare address, on either side of the
// link. Multiple addresses in one id aren't linked, because they may belong to different people.
func TestLinkedTextAroundAddresses(t *testing.T) {
	n := openNode(t, memoryOptions(t, vfs.NewMem()))
	for _, tt := range []struct {
		subject, other, denied, asked string
		counts                        bool
	}{
		{"Ida <ida@example.com>", "customer-1", "customer-1", "ida@example.com", true},
		{"customer-2", "mailto:bo@example.com", "bo@example.com", "customer-2", true},
		{"dan@example.com, zoe@example.com", "customer-3", "dan@example.com", "zoe@example.com",
			false},
	} {
		mustWrite(t, n, grant(t, tt.asked))
		mustWrite(t, n, linkOf(t, tt.subject, tt.other))
		mustWrite(t, n, withdrawal(t, tt.denied))
		var buf rules.Buffer
		record, err := n.Record(t.Context(), n.store.Head().Tenants["shop"], tt.asked, &buf)
		if err != nil {
			t.Fatal(err)
		}
		if got := record.Mark(rules.MarkWithdrawn, &policy.Permission{}) != 0; got != tt.counts {
			t.Errorf("link(%q, %q), withdraw(%q): %q withdrawn = %t, want %t",
				tt.subject, tt.other, tt.denied, tt.asked, got, tt.counts)
		}
	}
}
