# Three replicas and a sidecar on one machine, with TLS and tokens. See compose.md.
name: consentd

x-consentd: &consentd
  read_only: true
  cap_drop: [ALL]

x-server: &server
  <<: *consentd
  build: ..
  depends_on:
    setup: {condition: service_completed_successfully}
  restart: unless-stopped
  # Covers the leadership transfer and in-flight calls.
  stop_grace_period: 1m
  healthcheck:
    test: [CMD, consentd, ready]
    interval: 5s
    timeout: 10s
    start_period: 1m

x-replica: &replica
  <<: *server
  environment:
    CONSENTD_DATA_DIR: /var/lib/consentd/data
    CONSENTD_LISTEN: 0.0.0.0:7433
    CONSENTD_RAFT_LISTEN: 0.0.0.0:7435
    CONSENTD_HTTP_LISTEN: 0.0.0.0:7436
    CONSENTD_OPS_LISTEN: 0.0.0.0:7434
    CONSENTD_JOIN: consentd-1:7433,consentd-2:7433,consentd-3:7433
    CONSENTD_BOOTSTRAP_EXPECT: "3"
    # Set this in .env once the cluster exists, so that replicas without their volumes don't create an empty one.
    CONSENTD_JOIN_ONLY: ${CONSENTD_JOIN_ONLY:-false}
    CONSENTD_PSEUDONYM_KEY_FILE: /keys/pseudonym.key
    CONSENTD_CALLERS: /callers/callers.yaml
    CONSENTD_TLS_CERT: /keys/tls.pem
    CONSENTD_TLS_KEY: /keys/tls.key
    CONSENTD_PEER_TLS_CERT: /keys/tls.pem
    CONSENTD_PEER_TLS_KEY: /keys/tls.key
    CONSENTD_PEER_TLS_CA: /keys/tls.pem

services:
  # Creates the keys, certificates and tokens on the first start. The build stage has a shell and openssl.
  setup:
    build: {context: .., target: build}
    command: [sh, /src/deploy/compose-setup.sh]
    network_mode: none
    volumes:
      - replica-keys:/keys/replica
      - sidecar-keys:/keys/sidecar
      - app-keys:/keys/app
      - operator-keys:/keys/operator
      - callers:/keys/callers

  consentd-1:
    <<: *replica
    command: [serve, --node-id=consentd-1, "--advertise=consentd-1:7435"]
    ports: ["127.0.0.1:7451:7434"]
    volumes: ["data-1:/var/lib/consentd", "replica-keys:/keys:ro", "callers:/callers:ro"]

  consentd-2:
    <<: *replica
    command: [serve, --node-id=consentd-2, "--advertise=consentd-2:7435"]
    ports: ["127.0.0.1:7452:7434"]
    volumes: ["data-2:/var/lib/consentd", "replica-keys:/keys:ro", "callers:/callers:ro"]

  consentd-3:
    <<: *replica
    command: [serve, --node-id=consentd-3, "--advertise=consentd-3:7435"]
    ports: ["127.0.0.1:7453:7434"]
    volumes: ["data-3:/var/lib/consentd", "replica-keys:/keys:ro", "callers:/callers:ro"]

  sidecar:
    <<: *server
    command: [sidecar]
    environment:
      CONSENTD_UPSTREAM: consentd-1:7433,consentd-2:7433,consentd-3:7433
      CONSENTD_UPSTREAM_TLS_CA: /keys/ca.pem
      CONSENTD_UPSTREAM_TOKEN_FILE: /keys/token
      CONSENTD_LISTEN: 0.0.0.0:7433
      CONSENTD_HTTP_LISTEN: 0.0.0.0:7436
      CONSENTD_OPS_LISTEN: 0.0.0.0:7434
      CONSENTD_CALLERS: /callers/callers.yaml
      CONSENTD_TLS_CERT: /keys/tls.pem
      CONSENTD_TLS_KEY: /keys/tls.key
    ports: ["127.0.0.1:7433:7433", "127.0.0.1:7434:7434", "127.0.0.1:7436:7436"]
    volumes: ["sidecar-keys:/keys:ro", "callers:/callers:ro"]

  # The CLI with the operator's token: docker compose run --rm cli cluster status
  cli:
    <<: *consentd
    # This service has no build and no dependencies, because Compose would write a build log into a redirected backup.
    image: ${COMPOSE_PROJECT_NAME}-sidecar
    pull_policy: never
    profiles: [cli]
    environment:
      CONSENTD_ADDR: consentd-1:7433,consentd-2:7433,consentd-3:7433
      CONSENTD_CA: /keys/ca.pem
      CONSENTD_TOKEN_FILE: /keys/token
      CONSENTD_CALLERS: /callers/callers.yaml
    tmpfs: [/tmp]
    volumes: ["operator-keys:/keys:ro", "callers:/callers"]

volumes:
  data-1:
  data-2:
  data-3:
  # Back up pseudonym.key from this volume. Without it, no record can be looked up.
  replica-keys:
  sidecar-keys:
  app-keys:
  operator-keys:
  callers:
