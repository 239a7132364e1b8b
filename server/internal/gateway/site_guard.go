package gateway

import (
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"

	"google.golang.org/grpc/peer"
)

// siteGuard prevents cross-site request forgery and DNS rebinding. Without it, a web page could
// use its visitor's browser to reach a server on a private address.
type siteGuard struct {
	origins     map[string]bool // the allowed origins, such as https://shop.example
	hosts       map[string]bool // host names of the allowed origins
	certificate Certificate     // nil if the server's certificate isn't known

	authenticates bool
}

// CheckOrigins validates Options.AllowOrigins.
func CheckOrigins(origins []string) error {
	_, err := newSiteGuard(origins)
	return err
}

// GuardSite gives a handler on another port the API's guard, without any allowed origins. The
// server's ConnContext must be WithPeer. authenticates is as in Options.
func GuardSite(authenticates bool, handler http.Handler) http.Handler {
	guard := &siteGuard{authenticates: authenticates}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, err := guard.check(r); err != nil {
			http.Error(w, "the Host or Origin header names another site: use an IP address or "+
				"localhost in the URL, and send no Origin", http.StatusForbidden)
			return
		}
		handler.ServeHTTP(w, r)
	})
}

func newSiteGuard(allowed []string) (*siteGuard, error) {
	g := &siteGuard{origins: map[string]bool{}, hosts: map[string]bool{}}
	for _, origin := range allowed {
		site, err := url.Parse(origin)
		if err != nil || !isOrigin(site) {
			return nil, fmt.Errorf("invalid site %q: use a URL such as https://shop.example, "+
				"without a path", origin)
		}

		g.origins[browserOrigin(site)] = true
		g.hosts[hostname(site.Host)] = true
	}
	return g, nil
}

// defaultPorts maps each supported scheme to the port that browsers omit.
var defaultPorts = map[string]string{"http": "80", "https": "443"}

// isOrigin reports whether site is a bare origin: a scheme, a host and an optional port.
func isOrigin(site *url.URL) bool {
	_, isWebScheme := defaultPorts[site.Scheme]
	if !isWebScheme || site.Hostname() == "" {
		return false
	}

	afterHost := strings.Trim(site.Path, "/") + site.RawQuery + site.Fragment
	return site.User == nil && afterHost == ""
}

// browserOrigin formats site as browsers do in the Origin header.
func browserOrigin(site *url.URL) string {
	host := strings.ToLower(site.Host)
	if port := site.Port(); port == defaultPorts[site.Scheme] {
		host = strings.TrimSuffix(host, ":"+port)
	}
	return site.Scheme + "://" + host
}

// hostname returns the name in a Host header, without its port.
func hostname(host string) string {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	return strings.ToLower(strings.TrimSuffix(strings.Trim(host, "[]"), "."))
}

// check rejects disallowed cross-origin requests. It reports whether the request's origin is on the
// allowlist.
func (g *siteGuard) check(r *http.Request) (isAllowedSite bool, err error) {
	if !g.knowsHost(r) {
		return false, errForeignHost
	}
	if g.origins[r.Header.Get("Origin")] {
		return true, nil
	}
	if isFromOtherSite(r) {
		return false, errForeignOrigin
	}
	return false, nil
}

// isFromOtherSite reports whether r is a cross-origin browser request.
func isFromOtherSite(r *http.Request) bool {
	origin := r.Header.Get("Origin")
	if origin == "" {
		// Browsers send no Origin for links and images, so use Sec-Fetch-Site. The suffix matches
		// both "cross-site" and "same-site".
		return strings.HasSuffix(r.Header.Get("Sec-Fetch-Site"), "-site")
	}

	scheme := "http://"
	if r.TLS != nil {
		scheme = "https://"
	}
	return origin != scheme+r.Host
}

// knowsHost reports whether the Host header is safe from DNS rebinding, in which an attacker points
// their own name at this server after a browser has loaded their page. An IP address can't be
// rebound, and an attacker can't get a certificate for this server's names.
func (g *siteGuard) knowsHost(r *http.Request) bool {
	host := hostname(r.Host)
	from, _ := peer.FromContext(r.Context())

	switch {
	case from != nil && from.Addr.Network() == "unix":
		// No browser can reach a unix socket.
		return true
	case g.authenticates && (r.TLS == nil || len(r.TLS.PeerCertificates) == 0):
		// Without a client certificate, the call needs a token. Browsers never attach tokens
		// automatically, so a rebinding attack can't authenticate.
		return true
	case host == "localhost" || net.ParseIP(host) != nil || g.hosts[host]:
		return true
	case g.certificate != nil:
		return g.certificate.Covers(host)
	default:
		// Accept the TLS server name, which the browser has verified against the certificate.
		return r.TLS != nil && host != "" && strings.EqualFold(r.TLS.ServerName, host)
	}
}
