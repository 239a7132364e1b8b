{{- $policy := .Values.networkPolicy | default dict }}
{{- if dig "enabled" true $policy }}
{{- range include "consentd.pools" . | fromJsonArray }}
---
# Only pods with the label consentd-client can reach the API, and they still need a token.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ quote .name }}
  {{- include "consentd.namespace" $ }}
  labels:
    {{- include "consentd.labels" (list $ .name) | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: {{ quote .name }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            {{- include "consentd.replicaSelector" $ | nindent 12 }}
        {{- with $policy.remoteReplicas }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      ports:
        - port: 7433
        - port: 7435
    - from:
        - podSelector:
            matchLabels:
              consentd-client: "true"
        - podSelector:
            matchLabels:
              consentd-client: "true"
          namespaceSelector:
            {{- with $.Values.applicationNamespaces }}
            matchExpressions:
              - key: kubernetes.io/metadata.name
                operator: In
                values: {{ toJson . }}
            {{- else }}
            matchLabels:
              consentd-client: "true"
            {{- end }}
      ports:
        - port: 7433
        - port: 7436
    # Metrics and probes. The kubelet's probes come from the node.
    - ports:
        - port: 7434
    {{- with $policy.extraIngress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
{{- end }}
