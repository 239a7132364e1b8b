package rivals

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/open-policy-agent/opa/v1/rego"
	"github.com/open-policy-agent/opa/v1/storage/inmem"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/consentd/consentd/bench/internal/interleave"
	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/internal/test/testnet"
)

// rival is a service to compare against. Its side function skips the benchmark if a required
// program isn't installed.
type rival struct {
	name string
	side func(b *testing.B, s *servers, callers int) interleave.Side
}

// rivals lists the compared services. Each runs in a separate process, except near-cache and opa,
// which run in-process.
var rivals = []rival{
	{"empty/unix", func(_ *testing.B, s *servers, _ int) interleave.Side {
		return s.empty().Unary()
	}},
	{"consentd/check/tcp", func(b *testing.B, s *servers, _ int) interleave.Side {
		return interleave.Dial(b, s.consentd().Address, people).Unary()
	}},
	{"consentd/stream/unix", func(b *testing.B, s *servers, _ int) interleave.Side {
		return s.consentd().SDK(b, s.consentd().Socket)
	}},
	{"consentd/batch/unix", func(b *testing.B, s *servers, _ int) interleave.Side {
		return interleave.Dial(b, s.consentd().Socket, people).Batch(batch)
	}},
	{"redis/get/unix", func(b *testing.B, s *servers, callers int) interleave.Side {
		return s.redis(b).plainClient(b, callers, 1)
	}},
	{"redis/pipeline/unix", func(b *testing.B, s *servers, callers int) interleave.Side {
		return s.redis(b).plainClient(b, callers, batch)
	}},
	{"go-redis/get/unix", func(b *testing.B, s *servers, callers int) interleave.Side {
		return s.redis(b).goRedis(b, callers, 1)
	}},
	{"go-redis/pipeline/unix", func(b *testing.B, s *servers, callers int) interleave.Side {
		return s.redis(b).goRedis(b, callers, batch)
	}},
	{"etcd/linearizable/tcp", func(b *testing.B, s *servers, _ int) interleave.Side {
		return s.etcd(b).get(b, false)
	}},
	{"etcd/serializable/tcp", func(b *testing.B, s *servers, _ int) interleave.Side {
		return s.etcd(b).get(b, true)
	}},
	{"consentd/near-cache", func(b *testing.B, s *servers, _ int) interleave.Side {
		return near(b, s.consentd())
	}},
	{"opa", func(b *testing.B, _ *servers, _ int) interleave.Side { return newOPA(b) }},
}

// servers starts each server on first use and keeps it running until the benchmark ends.
type servers struct {
	empty      func() interleave.Checks
	consentd   func() interleave.Consentd
	startRedis func() redisServer
	startEtcd  func() etcdServer
}

func newServers(b *testing.B) *servers {
	return &servers{
		empty: sync.OnceValue(func() interleave.Checks { return startEmpty(b) }),
		consentd: sync.OnceValue(func() interleave.Consentd {
			return interleave.StartConsentd(b, people)
		}),
		startRedis: sync.OnceValue(func() redisServer { return startRedis(b) }),
		startEtcd:  sync.OnceValue(func() etcdServer { return startEtcd(b) }),
	}
}

func (s *servers) redis(b *testing.B) redisServer {
	b.Helper()
	installed(b, "redis-server", "redis-server")
	return s.startRedis()
}

func (s *servers) etcd(b *testing.B) etcdServer {
	b.Helper()
	installed(b, "etcd", "etcd-server")
	return s.startEtcd()
}

// installed skips the benchmark if program isn't in PATH, and names the Debian package to install.
func installed(b *testing.B, program, debian string) {
	b.Helper()
	if _, err := exec.LookPath(program); err != nil {
		b.Skipf("%s isn't installed: apt-get install %s", program, debian)
	}
}

// versions tracks which server versions have been printed, because the benchmark function may run
// several times.
var versions sync.Map

// printVersion prints a server's version to the benchmark output.
func printVersion(b *testing.B, program, flag string) {
	b.Helper()
	if _, printed := versions.LoadOrStore(program, true); printed {
		return
	}
	if out, err := exec.Command(program, flag).Output(); err == nil {
		line, _, _ := strings.Cut(string(out), "\n")
		fmt.Printf("%s: %s\n", program, line)
	}
}

// BenchmarkServices compares each rival with unary Check calls to `consentd serve` over a Unix
// socket, with all interceptors enabled.
func BenchmarkServices(b *testing.B) {
	s := newServers(b)
	printVersion(b, "redis-server", "--version")
	printVersion(b, "etcd", "--version")
	for _, callers := range []int{1, 64} {
		for _, r := range rivals {
			b.Run(fmt.Sprintf("%s/callers=%d", r.name, callers), func(b *testing.B) {
				pairs(
					b, callers, r.side(b, s, callers),
					interleave.Dial(b, s.consentd().Socket, people).Unary(),
				)
			})
		}
	}
}

// TestServicesInProcess checks the results of the rivals that need no installed server. It also
// checks that Verify detects a wrong result.
func TestServicesInProcess(t *testing.T) {
	for name, s := range map[string]interleave.Side{
		"empty": startEmpty(t).Unary(), "opa": newOPA(t),
	} {
		allowed := make([]bool, 1)
		for n := range 100 {
			err := s.Ask(0, []int{n}, allowed)
			if err == nil {
				err = interleave.Verify([]int{n}, allowed)
			}
			if err != nil {
				t.Errorf("%s: check of subject %d failed: %v", name, n, err)
			}
		}
	}
	if err := interleave.Verify([]int{1}, []bool{true}); err == nil ||
		!strings.Contains(err.Error(), "want false") {
		t.Errorf("Verify(wrong answer) = %v, want a mismatch error", err)
	}
}

// near returns a Side that checks through the SDK's near cache, preloaded with every subject.
func near(b *testing.B, c interleave.Consentd) interleave.Side {
	b.Helper()
	s := c.SDK(b, c.Socket, client.WithNearCache(64<<20))
	for n := range ids {
		if err := s.Ask(0, []int{n}, make([]bool, 1)); err != nil {
			b.Fatal(err)
		}
	}
	return s
}

// etcdServer is a single-member etcd cluster that stores the same values as Redis.
type etcdServer struct{ address string }

func startEtcd(b *testing.B) etcdServer {
	b.Helper()
	e := etcdServer{testnet.FreeAddress(b)}
	peer := "http://" + testnet.FreeAddress(b)
	interleave.Start(b, "tcp", e.address, "etcd", "--name", "one", "--log-level", "error",
		"--data-dir", filepath.Join(b.TempDir(), "data"),
		"--listen-client-urls", "http://"+e.address, "--advertise-client-urls", "http://"+e.address,
		"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer,
		"--initial-cluster", "one="+peer)
	c := e.client(b)
	const batchSize = 100
	for from := 0; from < population; from += batchSize {
		var puts []clientv3.Op
		for n := from; n < from+batchSize; n++ {
			puts = append(puts, clientv3.OpPut(ids[n], valueOf(n)))
		}
		if _, err := c.Txn(b.Context()).Then(puts...).Commit(); err != nil {
			b.Fatal(err)
		}
	}
	return e
}

func (e etcdServer) client(b *testing.B) *clientv3.Client {
	b.Helper()
	c, err := clientv3.New(
		clientv3.Config{
			Endpoints: []string{e.address}, DialTimeout: time.Minute, Logger: zap.NewNop(),
		},
	)
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = c.Close() })
	return c
}

// get reads one key at a time over a connection that all callers share. The reads are linearizable,
// or serializable and possibly stale.
func (e etcdServer) get(b *testing.B, serializable bool) interleave.Side {
	b.Helper()
	c, ctx := e.client(b), context.Background()
	var options []clientv3.OpOption
	if serializable {
		options = append(options, clientv3.WithSerializable())
	}
	return interleave.Side{AtOnce: 1, Ask: func(_ int, subjects []int, allowed []bool) error {
		reply, err := c.Get(ctx, ids[subjects[0]], options...)
		if err != nil {
			return err
		}
		if len(reply.Kvs) != 1 {
			return fmt.Errorf("got %d values, want 1", len(reply.Kvs))
		}
		allowed[0], err = readValue(reply.Kvs[0].Value)
		return err
	}}
}

// newsletterPolicy requires consent with double opt-in, like the example shop's policy. The latest
// grant applies if its notice version is recent enough, it was confirmed, and there is no later
// withdrawal or objection.
const newsletterPolicy = `package consent

default allow := false

allow if {
	facts := data.subjects[input.subject][input.permission]
	facts.notice >= 2
	facts.confirmed >= facts.granted
	facts.granted <= input.now
	not ended(facts)
}

ended(facts) if facts.withdrawn >= facts.granted

ended(facts) if facts.objected >= facts.granted
`

// newOPA returns an in-process OPA with a prepared query and in-memory data.
func newOPA(tb testing.TB) interleave.Side {
	tb.Helper()
	subjects := map[string]any{}
	granted := time.Now().Add(-time.Hour).UnixMilli()
	for n := 0; n < population; n += 2 {
		subjects[ids[n]] = map[string]any{
			interleave.Permission: map[string]any{
				"granted": granted, "confirmed": granted + 60_000, "notice": 3,
			},
		}
	}
	// The store holds Rego AST values, so lookups need no conversion.
	store := inmem.NewFromObjectWithOpts(
		map[string]any{"subjects": subjects}, inmem.OptReturnASTValuesOnRead(true),
	)
	ctx := context.Background()
	query, err := rego.New(
		rego.Query("data.consent.allow"), rego.Module("consent.rego", newsletterPolicy),
		rego.Store(store),
	).PrepareForEval(ctx)
	if err != nil {
		tb.Fatal(err)
	}
	return interleave.Side{AtOnce: 1, Ask: func(_ int, subjects []int, allowed []bool) error {
		results, err := query.Eval(ctx, rego.EvalInput(map[string]any{
			"subject": ids[subjects[0]], "permission": interleave.Permission,
			"now": time.Now().UnixMilli(),
		}))
		allowed[0] = results.Allowed()
		return err
	}}
}
