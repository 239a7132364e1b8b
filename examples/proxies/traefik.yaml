# A file of the file provider. The static configuration needs:
#
#   entryPoints: {web: {address: ":80"}, consent: {address: "127.0.0.1:7439"}}
#   ping: {manualRouting: true}

http:
  routers:
    shop:
      entryPoints: [web]
      rule: Host(`shop.example`)
      middlewares: [visitor-headers, consent]
      service: shop
    # Every local user can call this route with Traefik's rights, so it has only one path.
    consent:
      entryPoints: [consent]
      rule: Host(`127.0.0.1`) && Path(`/v1/forward-auth`)
      # middlewares: [token] # with --callers
      service: consent
    unanswered:
      entryPoints: [consent]
      rule: Host(`localhost`) && !Query(`enforce`, `true`)
      service: ping@internal
    unavailable:
      entryPoints: [consent]
      rule: Host(`localhost`) && Query(`enforce`, `true`)
      service: unavailable

  middlewares:
    # Deletes what the visitor has sent.
    visitor-headers:
      headers:
        customRequestHeaders: {Consent-Allowed: "", Consent-Reason: "", Consent_Allowed: "", Consent_Reason: ""}
    consent:
      forwardAuth:
        address: http://127.0.0.1:7439/v1/forward-auth?permission=recommendations/web&cookie=visitor
        authRequestHeaders: [Cookie, Sec-GPC]
        authResponseHeaders: [Consent-Allowed, Consent-Reason]
    token:
      headers:
        customRequestHeaders: {Authorization: Bearer TOKEN}

  services:
    shop:
      loadBalancer:
        servers: [{url: "http://127.0.0.1:3000"}]
    # ForwardAuth answers 500 while consentd is down. So it asks Traefik itself, which then answers
    # without the headers, and that means no. With enforce=true, visitors get 503.
    consent:
      failover:
        service: consentd
        fallback: unanswered
        errors: {status: ["500-599"]} # Traefik 3.7. An older one answers visitors 502 for up to 1.5 s.
    consentd:
      loadBalancer:
        serversTransport: consentd
        healthCheck: {path: /healthz, interval: 1s, timeout: 500ms}
        servers: [{url: "http://127.0.0.1:7436"}]
    unanswered:
      loadBalancer:
        passHostHeader: false
        servers: [{url: "http://localhost:7439"}]
    # A service without servers answers 503.
    unavailable:
      loadBalancer:
        servers: []

  serversTransports:
    consentd:
      forwardingTimeouts: {dialTimeout: 200ms, responseHeaderTimeout: 500ms}
      # For a replica on another machine, with https and its name in the url above:
      # rootCAs: [/etc/traefik/consentd-ca.pem]
