# Every setting of the chart, with strings that YAML reads as other types unless they are quoted.
fullnameOverride: "no"
image: {repository: "r.example:5000/consentd", tag: "1.10", pullSecrets: ["007"], pullPolicy: Never}
applicationNamespaces: [shop, "007"]
spreadOverZones: preferred
nodeSelector: {pool: "007", spot: false}
tolerations: [{key: dedicated, operator: Equal, value: true, effect: NoSchedule}]
affinity:
  nodeAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      nodeSelectorTerms: [{matchExpressions: [{key: generation, operator: In, values: ["1e3"]}]}]
priorityClassName: "1"
podAnnotations: {sidecar.istio.io/inject: false, note: "a: b\n---\n# {{ c }} <&>\n"}
podLabels: {app.kubernetes.io/name: other, cost-center: 10000000, team: "on", voter-only: "y"}
podSecurityContext: {runAsUser: 1000660000, supplementalGroups: [7]}
serviceAccount: {create: true, name: "null", annotations: {role: "0x10"}, automount: true}
extraArgs: [--require-tenant]
extraEnv:
  - {name: PORT, value: 7435}
  - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
extraVolumes: [{name: "1", emptyDir: {}}]
extraVolumeMounts: [{name: "1", mountPath: /extra}]
advertise: $(POD_NAME).eu.example.com:$(PORT)
podServices:
  enabled: true
  annotations: {hostname: $(POD_NAME).eu.example.com, internal: true}
  loadBalancerSourceRanges: [10.0.0.0/8]
networkPolicy:
  remoteReplicas: [{ipBlock: {cidr: 10.8.0.0/16}}]
  extraIngress: [{ports: [{port: 15008}]}]
podMonitor: {enabled: true, labels: {release: 1}, job: consentd-world}
backups: {enabled: true, className: nfs}
learners:
  replicas: 2
  advertise: "[$(POD_IP)]:7435"
  nodeSelector: {pool: edge}
  tolerations: []
  podLabels: {app.kubernetes.io/name: "no", team: edge}
  resources: {requests: {cpu: 8}}
  storage: {className: local}
  extraArgs: [--max-in-flight=100]
