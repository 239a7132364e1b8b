image:
  # Your registry and the name of the image, without a tag.
  repository: consentd
  # Empty: the version that the chart was built with.
  tag: ""
  # The names of secrets with the credentials of the registry.
  pullSecrets: []

# 3 survive the failure of one replica, 5 of two, and 7 of three. 1 is for tests.
# Read "Operate it" in README.md before you change the number of a running cluster.
replicas: 3

# The volume of each replica. Kubernetes refuses to change these values later.
storage:
  size: 20Gi
  # Empty: the default storage class.
  className: ""

# Without requests, replicas are the first to be evicted, so keep both memory figures equal.
# A replica holds all records (consentd_records_bytes), and a restore holds them twice. An eighth
# of the limit plus 64Mi is a reserve: once a replica has only that left, the cluster writes only
# opt-outs and other blocking events. "Memory and disk" in docs/operating.md has the size per id.
resources:
  requests:
    cpu: "1"
    memory: 2Gi
  limits:
    memory: 2Gi

# A pod reaches the API if it has the label consentd-client: "true", and runs in the replicas'
# namespace or in one of these. Empty: in a namespace that has this label too.
applicationNamespaces: []

# none, preferred or required. With required, a replica waits rather than make the zones uneven.
spreadOverZones: none

# With OnDelete, a pod is only replaced when you delete it.
updateStrategy: RollingUpdate

# Further flags of "consentd serve", such as --require-tenant.
extraArgs: []

# The names of existing secrets in the replicas' namespace. The chart makes none: with a new
# pseudonym key after a reinstall, no record could be found again.
secrets:
  # With pseudonym.key.
  pseudonymKey: consentd-pseudonym-key
  # With tls.crt, tls.key and ca.crt.
  tls: consentd-tls
  # With callers.yaml.
  callers: consentd-callers
  # With prometheus.token and ca.crt. Only the PodMonitor needs it.
  prometheus: consentd-prometheus

# Needs the Prometheus Operator.
podMonitor:
  enabled: false
  # The labels by which your Prometheus selects monitors, such as release: kube-prometheus-stack.
  labels: {}

# The leader writes backups to a volume that all replicas mount.
backups:
  enabled: false
  # In hours or minutes, such as 24h or 30m.
  every: 1h
  keep: 72
  # Every backup is complete, so the volume has to hold keep + 1 of them. At 160 MB per million
  # ids, 50Gi hold 73 backups of 4.5 million ids. With more ids, raise size or lower keep.
  size: 50Gi
  # A storage class that offers ReadWriteMany, such as NFS. It can't be changed later.
  className: ""
  # A claim of your own with ReadWriteMany, instead of size and className.
  existingClaim: ""
