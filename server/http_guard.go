package server

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"

	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
)

// siteGuard keeps pages of other sites from using the API with the rights of their reader's
// machine. They could otherwise send requests to an address that only the reader can reach.
type siteGuard struct {
	origins map[string]bool // that are allowed, as https://shop.example
	hosts   map[string]bool // of these origins
	// covers reports whether the server's certificate has a name; nil if the certificate isn't
	// known
	covers func(host string) bool
}

// CheckOrigins returns an error for HTTPOptions.AllowOrigins that can't be used.
func CheckOrigins(origins []string) error {
	_, err := newSiteGuard(origins)
	return err
}

func newSiteGuard(allowed []string) (*siteGuard, error) {
	g := &siteGuard{origins: map[string]bool{}, hosts: map[string]bool{}}
	for _, origin := range allowed {
		site, err := url.Parse(origin)
		if err != nil || site.Scheme != "http" && site.Scheme != "https" || site.Hostname() == "" ||
			site.User != nil || strings.Trim(site.Path, "/")+site.RawQuery+site.Fragment != "" {
			return nil, fmt.Errorf("invalid site %q: use a URL such as https://shop.example, "+
				"without a path", origin)
		}
		host := strings.ToLower(site.Host)
		if port := site.Port(); port == "80" && site.Scheme == "http" ||
			port == "443" && site.Scheme == "https" { // browsers leave it out
			host = strings.TrimSuffix(host, ":"+port)
		}
		g.origins[strings.ToLower(site.Scheme)+"://"+host] = true
		g.hosts[hostname(site.Host)] = true
	}
	return g, nil
}

// hostname returns the name in a header Host, without its port.
func hostname(host string) string {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	return strings.ToLower(strings.TrimSuffix(strings.Trim(host, "[]"), "."))
}

// check refuses requests from pages of other sites. It returns whether the site is allowed by name.
func (g *siteGuard) check(r *http.Request) (allowed bool, err error) {
	if !g.knowsHost(r) {
		return false, errForeignHost
	}
	origin := r.Header.Get("Origin")
	switch {
	case g.origins[origin]:
		return true, nil
	case origin != "":
		scheme := "http://"
		if r.TLS != nil {
			scheme = "https://"
		}
		if origin != scheme+r.Host {
			return false, errForeignOrigin
		}
	case strings.HasSuffix(r.Header.Get("Sec-Fetch-Site"), "-site"): // cross-site or same-site
		return false, errForeignOrigin
	}
	return false, nil
}

// knowsHost reports whether the header Host is this server's. A foreign name may be one whose owner
// has pointed it here after a browser has loaded their page (DNS rebinding). An address can't be
// pointed elsewhere, and nobody else gets a certificate with this server's names.
func (g *siteGuard) knowsHost(r *http.Request) bool {
	host := hostname(r.Host)
	from, _ := peer.FromContext(r.Context())
	switch {
	case from != nil && from.Addr.Network() == "unix": // no browser can reach it
		return true
	case host == "localhost" || net.ParseIP(host) != nil || g.hosts[host]:
		return true
	case g.covers != nil:
		return g.covers(host)
	default: // with TLS, the browser has compared the name with the certificate
		return r.TLS != nil && host != "" && strings.EqualFold(r.TLS.ServerName, host)
	}
}

// withPeer adds the other end of a connection to the context of its requests, as gRPC does.
func withPeer(ctx context.Context, conn net.Conn) context.Context {
	return peer.NewContext(ctx, &peer.Peer{Addr: conn.RemoteAddr(), LocalAddr: conn.LocalAddr()})
}

// callMetadata returns the metadata for the call of a request: the headers that identify the caller
// and the trace, as in gRPC. No other header becomes metadata.
func callMetadata(r *http.Request) (metadata.MD, error) {
	md := metadata.MD{}
	for _, header := range []string{"Authorization", "Traceparent"} {
		values := r.Header[header]
		isUnprintable := func(c rune) bool { return c < ' ' || c > '~' }
		if strings.ContainsFunc(strings.Join(values, ""), isUnprintable) {
			return nil, invalid(header, "the header has non-printable or non-ASCII characters")
		}
		md.Set(header, values...)
	}
	if _, local := connInfoOf(r.Context()); len(md["authorization"]) > 0 && r.TLS == nil && !local {
		return nil, errPlainToken
	}
	return md, nil
}
