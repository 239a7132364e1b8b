image:
  # Your registry and the name of the image, without a tag.
  repository: consentd
  # Empty: the version that the chart was built with.
  tag: ""
  # The names of secrets with the credentials of the registry.
  pullSecrets: []

# The prefix of all names, at most 44 characters. Empty: consentd, whatever the release's name.
# It can't be changed later, and the certificate needs the pods' names.
fullnameOverride: ""

# The voters. 3 survive the failure of one, 5 of two, and 7 of three. 1 is for tests, and 0 for
# a release with only learners.
# Read "Operate it" in README.md before you change the number of a running cluster.
replicas: 3

# Replicas that answer checks, and don't vote. Read learners.md first.
learners:
  replicas: 0
  # Only with "replicas: 0": the voters' gRPC addresses, such as consentd-0.eu.example.com:7433.
  join: []
  # Learners have the voters' settings. To differ, set these here:
  # - storage, resources, podLabels and podAnnotations are merged with the voters' values.
  # - advertise, nodeSelector, tolerations, affinity, priorityClassName and spreadOverZones
  #   replace them.
  # - extraArgs are appended.

# The address at which other replicas reach a pod's port 7435, such as
# $(POD_NAME).eu.example.com:7435. It may use POD_NAME, POD_NAMESPACE and the variables of
# extraEnv. Empty: the pod's name in this Kubernetes cluster.
advertise: ""

# A Service for each pod, with the ports 7433 and 7435, for replicas in other Kubernetes clusters.
podServices:
  enabled: false
  # LoadBalancer or ClusterIP.
  type: LoadBalancer
  # Ask your cloud for an internal load balancer here. $(POD_NAME) stands for the pod's name.
  annotations: {}
  loadBalancerSourceRanges: []

# The volume of each replica. Kubernetes refuses to change these values later.
storage:
  size: 20Gi
  # Empty: the default storage class.
  className: ""

# Without requests, replicas are the first to be evicted, so keep both memory figures equal.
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

# A pod reaches the API if it has the label consentd-client: "true", and runs in the replicas'
# namespace or in one of these. Empty: in a namespace that has this label too.
applicationNamespaces: []

networkPolicy:
  enabled: true
  # Where replicas of other releases connect from, such as [{ipBlock: {cidr: 10.8.0.0/16}}].
  remoteReplicas: []
  # Further ingress rules, such as for a service mesh.
  extraIngress: []

nodeSelector: {}
tolerations: []
# Without a podAntiAffinity here, the pods of a pool prefer different nodes.
affinity: {}
priorityClassName: ""

# none, preferred or required. With required, a replica waits rather than make the zones uneven.
spreadOverZones: none

# With OnDelete, a pod is only replaced when you delete it.
updateStrategy: RollingUpdate

# Further flags of "consentd serve", such as --require-tenant.
extraArgs: []
# Further environment variables, each with a name, and a value or valueFrom.
extraEnv: []

podAnnotations: {}
# app.kubernetes.io/name is ignored, because the selectors use it.
podLabels: {}

# These pass the restricted Pod Security Standard. Set a field to null to omit it.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  seccompProfile:
    type: RuntimeDefault

serviceAccount:
  create: false
  # Empty: the prefix of all names with "create", and otherwise the namespace's default account.
  name: ""
  annotations: {}
  # Mounts the account's token. consentd doesn't call the Kubernetes API.
  automount: false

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
  # The label "job" of the replicas' metrics, which has to contain "consentd". Empty: NAMESPACE/NAME.
  job: ""
  # A second PodMonitor, for the sidecars in the replicas' namespace and in applicationNamespaces.
  # If that list is empty, it covers all namespaces.
  sidecars: true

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
