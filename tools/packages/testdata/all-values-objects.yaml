# Fields that the API server has after an installation with all-values.yaml, by object and JSONPath.
pod/no-0:
  .metadata.labels['cost-center','team','voter-only']: 10000000 on y
  .metadata.annotations.note: "a: b\n---\n# {{ c }} <&>\n"
  .metadata.annotations.sidecar\.istio\.io/inject: "false"
  .spec.nodeSelector: '{"pool":"007","spot":"false"}'
  .spec.tolerations[?(@.key=="dedicated")].value: "true"
  .spec.affinity.nodeAffinity..values: '["1e3"]'
  .spec.affinity.podAntiAffinity..matchLabels.*: "no"
  .spec.topologySpreadConstraints..matchLabels.*: "no"
  .spec.priority: "1000"
  .spec.securityContext['runAsUser','fsGroup','supplementalGroups']: 1000660000 65532 [7]
  .spec['serviceAccountName','automountServiceAccountToken']: null true
  .spec.imagePullSecrets[*].name: "007"
  .spec.containers[0].env[*].name: POD_NAME POD_NAMESPACE PORT POD_IP
  .spec.containers[0].env[2].value: "7435"
  .spec.containers[0].args[7]: --advertise=$(POD_NAME).eu.example.com:$(PORT)
  .spec.containers[0].args[8]: --join=no-0.no-members:7433,no-1.no-members:7433,no-2.no-members:7433
  .spec.containers[0].args[-1:]: --require-tenant
  .spec.containers[0].resources.requests.cpu: "1"
  .spec.volumes..claimName: data-no-0 no-backups
pod/no-learner-0:
  .metadata.labels['cost-center','team']: 10000000 edge
  .spec.nodeSelector: '{"pool":"edge"}'
  .spec.tolerations[?(@.key=="dedicated")].value: ""
  .spec.affinity.podAntiAffinity..matchLabels.*: no-learner
  .spec.topologySpreadConstraints..matchLabels.*: no-learner
  .spec.priority: "1000"
  .spec.containers[0].args[7]: --advertise=[$(POD_IP)]:7435
  .spec.containers[0].args[9]: --learner
  .spec.containers[0].args[-2:]: --require-tenant --max-in-flight=100
  .spec.containers[0].resources: '{"limits":{"memory":"2Gi"},"requests":{"cpu":"8","memory":"2Gi"}}'
  .spec.volumes..claimName: data-no-learner-0
pod/no-repair:
  .spec.nodeSelector: '{"pool":"edge"}'
  .spec.securityContext.runAsUser: "1000660000"
  .spec.imagePullSecrets[*].name: "007"
  .spec.volumes..claimName: data-no-learner-1
pvc/data-no-learner-0:
  .spec.storageClassName: local
  .spec.resources.requests.storage: 20Gi
pvc/no-backups:
  .spec.storageClassName: nfs
serviceaccount/null:
  .metadata.annotations.role: "0x10"
service/no-learner-1:
  .metadata.annotations['hostname','internal']: no-learner-1.eu.example.com true
  .spec['type','publishNotReadyAddresses','loadBalancerSourceRanges']: LoadBalancer true ["10.0.0.0/8"]
  .spec.ports[*].port: 7433 7435
poddisruptionbudget/no-learner:
  .spec['maxUnavailable','unhealthyPodEvictionPolicy']: 1 AlwaysAllow
networkpolicy/no:
  .spec.ingress[0].from[0]..values: '["no","no-learner"]'
  .spec.ingress[0].from[1].ipBlock.cidr: 10.8.0.0/16
  .spec.ingress[0].ports[*].port: 7433 7435
  .spec.ingress[3].ports[*].port: "15008"
networkpolicy/no-learner:
  .spec.ingress[0].from[0]..values: '["no","no-learner"]'
  .spec.ingress[0].from[1].ipBlock.cidr: 10.8.0.0/16
podmonitor/no-consentd:
  .metadata.labels.release: "1"
  .spec.selector..values: '["no","no-learner"]'
  .spec..relabelings[0]['targetLabel','replacement']: job consentd-world
podmonitor/no-consentd-sidecar:
  .metadata.labels.release: "1"
  .spec.namespaceSelector.matchNames: '["shop","007","all-values"]'
  .spec.selector.matchLabels: '{"consentd-client":"true"}'
  .spec.podMetricsEndpoints[0].port: ops
  .spec..relabelings[0].regex: consentd.*
