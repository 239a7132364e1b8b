package servecmd

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/spf13/cobra"

	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/daemon"
	"github.com/consentd/consentd/server/peerrpc"
	"github.com/consentd/consentd/server/transport"
)

// plaintextPeersFlag allows connections to other machines without TLS.
const plaintextPeersFlag = "allow-plaintext-peers"

// peersConfig configures peer connections. A standalone replica has no listen address.
type peersConfig struct {
	nodeID          string
	listen          string
	advertise       string
	join            []string
	bootstrapExpect int
	joinOnly        bool
	learner         bool
	tls             cluster.TLSFiles
	plaintext       bool
}

func (p *peersConfig) add(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringVar(&p.nodeID, "node-id", "",
		"permanent `NAME` of this replica: up to 64 letters, digits, dots, hyphens and "+
			"underscores (default: generated for a new data directory)")
	flags.StringVar(&p.listen, "raft-listen", "",
		"`HOST:PORT` to listen on for Raft traffic (default: run as a single replica)")
	flags.StringVar(&p.advertise, "advertise", "",
		"`HOST:PORT` that other replicas use to reach this one (default: --raft-listen)")
	flags.StringSliceVar(&p.join, "join", nil,
		"--listen addresses of the cluster's replicas, as `ADDR,...`; may include this one; "+
			"repeatable")
	flags.IntVar(&p.bootstrapExpect, "bootstrap-expect", 0,
		"bootstrap a new cluster once `N` replicas have discovered each other; must be the same "+
			"on all of them")
	flags.BoolVar(&p.joinOnly, "join-only", false,
		"never create a new cluster, even with --bootstrap-expect: with an empty --data-dir, wait "+
			"to join one, or exit if there is no --raft-listen; set it after the first start")
	flags.BoolVar(&p.learner, "learner", false,
		"join as a learner, which serves local reads but doesn't count toward the quorum; "+
			"doesn't demote an existing voter")
	flags.StringVar(&p.tls.Cert, "peer-tls-cert", "",
		"certificate `FILE` for mTLS between replicas; must contain the --node-id")
	flags.StringVar(&p.tls.Key, "peer-tls-key", "", "private key `FILE` for --peer-tls-cert")
	flags.StringVar(&p.tls.CA, "peer-tls-ca", "",
		"CA certificate `FILE` for verifying other replicas; use a dedicated CA")
	flags.BoolVar(&p.plaintext, plaintextPeersFlag, false,
		"allow remote replicas without TLS; anyone who can reach --raft-listen can then read and "+
			"replace every record")
}

// standalone reports whether the replica runs without peers.
func (p *peersConfig) standalone() bool { return p.listen == "" }

func (p *peersConfig) validate() error {
	if (cluster.Options{DataDir: ".", NodeID: p.nodeID}).Validate() != nil {
		return cli.UsageErrorf("--node-id %q must have 1 to 64 letters, digits, dots, hyphens and "+
			"underscores", p.nodeID)
	}

	if p.standalone() {
		for _, flag := range []struct {
			name  string
			given bool
		}{
			{"join", len(p.join) > 0}, {"bootstrap-expect", p.bootstrapExpect > 1},
			{"advertise", p.advertise != ""}, {"learner", p.learner},
			{"peer-tls-cert", p.tls.Cert != ""}, {"peer-tls-key", p.tls.Key != ""},
			{"peer-tls-ca", p.tls.CA != ""}, {plaintextPeersFlag, p.plaintext},
		} {
			if flag.given {
				return cli.UsageErrorf("--%s requires --raft-listen HOST:PORT", flag.name)
			}
		}
	} else if err := p.checkAddresses(); err != nil {
		return err
	}

	hasTLS := p.tls != cluster.TLSFiles{}
	hasAllTLSFiles := p.tls.Cert != "" && p.tls.Key != "" && p.tls.CA != ""
	switch {
	case p.bootstrapExpect < 0:
		return cli.UsageErrorf("--bootstrap-expect %d must be the number of initial replicas, "+
			"such as 3", p.bootstrapExpect)
	case p.bootstrapExpect == 1 && len(p.join) > 0:
		return cli.UsageErrorf("--bootstrap-expect 1 creates a cluster of one replica, and can't " +
			"be combined with --join")
	case len(p.join) > 0 && len(p.join) < p.bootstrapExpect-1 && !p.learner:
		return cli.UsageErrorf("--bootstrap-expect %d requires the addresses of all replicas in "+
			"--join, but got %d", p.bootstrapExpect, len(p.join))
	case hasTLS && !hasAllTLSFiles:
		return cli.UsageErrorf("--peer-tls-cert, --peer-tls-key and --peer-tls-ca must be set " +
			"together")
	case hasTLS && p.plaintext:
		return cli.UsageErrorf("--%s and --peer-tls-cert can't be combined", plaintextPeersFlag)
	}
	return nil
}

func (p *peersConfig) checkAddresses() error {
	host, _, err := splitHostPort(p.listen)
	if err != nil {
		return cli.UsageErrorf("invalid --raft-listen %q: use HOST:PORT", p.listen)
	}

	if p.advertise == "" && isUnspecified(host) {
		return cli.UsageErrorf("other replicas can't reach --raft-listen %s: set --advertise "+
			"HOST:PORT", p.listen)
	}
	if p.advertise != "" && !isDialable(p.advertise) {
		return cli.UsageErrorf("other replicas can't reach --advertise %q: use the HOST:PORT at "+
			"which they reach --raft-listen", p.advertise)
	}

	return cli.CheckAddresses("a replica to join", p.join)
}

// isDialable reports whether an address has a specific host and a nonzero port.
func isDialable(address string) bool {
	host, port, err := splitHostPort(address)
	return err == nil && port != 0 && !isUnspecified(host)
}

// splitHostPort is like net.SplitHostPort, but requires a numeric port.
func splitHostPort(addr string) (host string, port uint16, err error) {
	host, text, err := net.SplitHostPort(addr)
	if err != nil {
		return "", 0, err
	}
	number, err := strconv.ParseUint(text, 10, 16)
	return host, uint16(number), err
}

// isUnspecified reports whether a host is 0.0.0.0, [::] or empty.
func isUnspecified(host string) bool {
	ip, err := netip.ParseAddr(host)
	return host == "" || err == nil && ip.IsUnspecified()
}

// peersStopTimeout limits the time for draining peer RPCs during shutdown.
const peersStopTimeout = 5 * time.Second

// peering holds the connections to and from other replicas. It is nil for a standalone replica.
type peering struct {
	mux    *cluster.PeerMux
	peers  *peerrpc.Client
	server *peerrpc.Server // nil until serve is called
}

// openPeering opens the peer listener. Incoming calls block until serve is called. apiTLS means
// that this replica's API uses TLS, in which case TLS is required of the other replicas' APIs too.
func openPeering(
	ctx context.Context, p *peersConfig, apiTLS bool, log *slog.Logger,
) (*peering, error) {
	if p.standalone() {
		return nil, nil // nil means standalone
	}
	o := cluster.PeerMuxOptions{
		Listen:         p.listen,
		Advertise:      p.advertise,
		AllowPlaintext: p.plaintext,
		Logger:         log,
	}
	if p.tls.Cert != "" {
		o.TLS = &p.tls
	}
	mux, err := cluster.OpenPeerMux(ctx, o)
	if errors.Is(err, cluster.ErrPlaintext) {
		return nil, cli.UsageErrorf("replicas aren't authenticated, and other machines can reach "+
			"--raft-listen %s: they could read and replace every record.\nSet --peer-tls-cert, "+
			"--peer-tls-key and --peer-tls-ca, listen on 127.0.0.1 or [::1], or allow it with "+
			"--%s", p.listen, plaintextPeersFlag)
	}
	if err != nil {
		return nil, err
	}
	n := &peering{mux: mux}
	n.peers = peerrpc.NewClient(peerrpc.ClientOptions{
		Dial:      mux.DialPeer,
		Discovery: transport.ReplicaDialer{TLS: n.certificates(), RequireTLS: apiTLS},
	})
	return n, nil
}

// certificates returns the mTLS configuration for peers, or nil without TLS.
func (n *peering) certificates() daemon.PeerTLS {
	if n == nil || n.mux.ServerTLS() == nil {
		return nil
	}
	return n.mux
}

// serve starts the peer RPC server.
func (n *peering) serve(
	node *cluster.Node, log *slog.Logger, metrics prometheus.Registerer, served chan<- error,
) (err error) {
	if n == nil {
		return nil
	}
	if n.server, err = peerrpc.NewServer(
		peerrpc.ServerOptions{Backend: node, Logger: log, Registerer: metrics},
	); err != nil {
		return err
	}
	go func() { served <- n.server.Serve(n.mux.PeerListener()) }()
	return nil
}

// stop stops the peer RPC server. Peers retry interrupted calls on another replica.
func (n *peering) stop() error {
	if n == nil || n.server == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), peersStopTimeout)
	defer cancel()
	if err := n.server.Stop(ctx); !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	return nil
}

// close closes all connections to other replicas.
func (n *peering) close() error {
	if n == nil {
		return nil
	}
	return errors.Join(n.peers.Close(), n.mux.Close())
}
