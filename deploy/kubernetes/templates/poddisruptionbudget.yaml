{{- range include "consentd.pools" . | fromJsonArray }}
---
# Replicas are evicted one at a time, so that the others keep answering.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ quote .name }}
  {{- include "consentd.namespace" $ }}
  labels:
    {{- include "consentd.labels" (list $ .name) | nindent 4 }}
spec:
  maxUnavailable: 1
  {{- if eq .role "learner" }}
  # Learners that are partitioned from the voters aren't ready, and must not block a node drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  {{- end }}
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ quote .name }}
{{- end }}
