image:
  # Registry and image name, without a tag.
  repository: consentd
  # Defaults to the version that the chart was built with.
  tag: ""
  # Always, IfNotPresent or Never. Leave empty for the Kubernetes default.
  pullPolicy: ""
  # Names of the secrets that hold the registry credentials.
  pullSecrets: []

# Prefix of all object names, at most 44 characters. Defaults to consentd, regardless of the release
# name. It can't be changed later, and the certificate must list the resulting pod names.
fullnameOverride: ""

# Number of voters. 3 tolerate one failure, 5 tolerate two, and 7 tolerate three. Use 1 for tests,
# and 0 for a learner-only release. Read "Scale or replace voters" in operations.md before you
# change this for a running cluster.
replicas: 3

# Non-voting replicas that answer checks. Read learners.md first.
learners:
  replicas: 0
  # Only with "replicas: 0": the voters' gRPC addresses, such as consentd-0.eu.example.com:7433.
  join: []
  # Learners inherit the voters' settings. You can override these here:
  # - storage, resources, podLabels and podAnnotations are merged with the voters' values.
  # - advertise, nodeSelector, tolerations, affinity, priorityClassName and spreadOverZones
  #   replace them.
  # - extraArgs are appended.

# Address at which other replicas reach a pod's port 7435, such as $(POD_NAME).eu.example.com:7435.
# It may use POD_NAME, POD_NAMESPACE and any variable from extraEnv. Defaults to the pod's
# in-cluster DNS name.
advertise: ""

# One Service per pod, on ports 7433 and 7435, for replicas in other Kubernetes clusters.
podServices:
  enabled: false
  # LoadBalancer or ClusterIP.
  type: LoadBalancer
  # Request an internal load balancer here. $(POD_NAME) is replaced with the pod's name.
  annotations: {}
  loadBalancerSourceRanges: []

# Data volume of each replica. Kubernetes doesn't allow changing these values later.
storage:
  size: 20Gi
  # Leave empty for the default storage class.
  className: ""

# Keep the memory request equal to the limit, or replicas are among the first pods to be evicted.
# A replica holds all records (consentd_records_bytes), and a restore holds them twice. An eighth
# of the limit plus 64Mi is a reserve: once a replica has only that left, the cluster writes only
# opt-outs and other blocking events. "Memory and disk" in docs/capacity.md has the size per id.
# Set no CPU limit: it lets the kernel throttle checks.
resources:
  requests:
    cpu: "1"
    memory: 2Gi
  limits:
    memory: 2Gi

# Namespaces whose pods may reach the API, in addition to the replicas' own. The pods also need the
# label consentd-client: "true". If the list is empty, any namespace with that label qualifies.
applicationNamespaces: []

networkPolicy:
  enabled: true
  # Sources from which replicas of other releases connect, such as [{ipBlock: {cidr: 10.8.0.0/16}}].
  remoteReplicas: []
  # Additional ingress rules, for example for a service mesh.
  extraIngress: []

nodeSelector: {}
tolerations: []
# Unless you set podAntiAffinity here, the pods of each StatefulSet prefer different nodes.
affinity: {}
priorityClassName: ""

# none, preferred or required. With required, a pod stays Pending rather than unbalance the zones.
spreadOverZones: none

# RollingUpdate or OnDelete. With OnDelete, a pod is replaced only when you delete it.
updateStrategy: RollingUpdate

# Set this once the cluster exists, so that replicas that have all lost their volumes don't create an empty one. New pods
# can still join. Unset it only to restore a backup into a new cluster.
joinOnly: false

# Keeps "helm rollback" safe after an upgrade, until you run "consentd cluster finalize-upgrade".
holdUpgrade: false

# The replica whose volume the repair pod mounts. Set it only for "helm template", as in repair.md.
repair: ""

# Additional flags for "consentd serve", such as --require-tenant.
extraArgs: []
# Additional environment variables, each with a name and either value or valueFrom.
extraEnv: []
# Additional volumes and mounts of the replicas, for example for the file of --tls-client-ca.
extraVolumes: []
extraVolumeMounts: []

podAnnotations: {}
# app.kubernetes.io/name is ignored, because the selectors use it.
podLabels: {}

# These defaults meet the restricted Pod Security Standard. Set a field to null to omit it.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  seccompProfile:
    type: RuntimeDefault

serviceAccount:
  create: false
  # Defaults to the name prefix if "create" is true, and otherwise to the namespace's default
  # account.
  name: ""
  annotations: {}
  # Whether to mount the account's token. consentd doesn't call the Kubernetes API.
  automount: false

# Lets cert-manager issue and renew the certificate in secrets.tls. By default, the chart also
# creates a dedicated CA, in the secret consentd-ca.
certManager:
  enabled: false
  # Lifetime in hours. cert-manager renews the certificate after two thirds of it.
  duration: 2160h
  # An existing TLS secret with the certificate and key of your own CA.
  caSecret: ""
  # Or an existing issuer that fills in ca.crt, such as {kind: Issuer, name: vault}. Use it only for
  # consentd, because replicas trust the certificates of their CA as peers.
  issuerRef: {}
  # Names in addition to those of the pods and services.
  extraDnsNames: []

# Names of existing secrets in the replicas' namespace. The chart never generates them, because a
# reinstall with a new pseudonym key would make every record unreachable.
secrets:
  # Contains pseudonym.key.
  pseudonymKey: consentd-pseudonym-key
  # Contains tls.crt, tls.key and ca.crt. With certManager.enabled, cert-manager creates it.
  tls: consentd-tls
  # Contains callers.yaml.
  callers: consentd-callers
  # Contains prometheus.token and ca.crt. Used only by the PodMonitor.
  prometheus: consentd-prometheus

# Requires the Prometheus Operator.
podMonitor:
  enabled: false
  # Labels by which your Prometheus selects monitors, such as release: kube-prometheus-stack.
  labels: {}
  # The "job" label of the replicas' metrics, which must contain "consentd". Defaults to
  # NAMESPACE/NAME.
  job: ""
  # Creates a second PodMonitor for the sidecars in the replicas' namespace and in
  # applicationNamespaces, or in all namespaces if that list is empty.
  sidecars: true

# Scheduled backups, which the leader writes to a volume that all voters mount.
backups:
  enabled: false
  # Interval in hours or minutes, such as 24h or 30m.
  every: 1h
  keep: 72
  # Every backup is a full backup, so the volume must hold keep + 1 of them. As your data grows,
  # raise size or lower keep. "Memory and disk" in docs/capacity.md has the size per million ids.
  size: 50Gi
  # A ReadWriteMany storage class, such as NFS. It can't be changed later.
  className: ""
  # An existing ReadWriteMany claim to use instead of size and className.
  existingClaim: ""
