{{- $services := .Values.podServices | default dict }}
{{- $type := $services.type | default "LoadBalancer" }}
{{- if $services.enabled }}
{{- range $pool := include "consentd.pools" . | fromJsonArray }}
{{- range until (int .replicas) }}
{{- $pod := printf "%s-%d" $pool.name . }}
---
# Exposes one replica to the replicas in other Kubernetes clusters.
apiVersion: v1
kind: Service
metadata:
  name: {{ $pod }}
  {{- include "consentd.namespace" $ }}
  labels:
    {{- include "consentd.labels" (list $ $pool.name) | nindent 4 }}
  {{- with $services.annotations }}
  annotations:
    {{- include "consentd.stringMap" (toJson . | replace "$(POD_NAME)" $pod | fromJson) | nindent 4 }}
  {{- end }}
spec:
  type: {{ $type }}
  {{- if eq $type "LoadBalancer" }}
  # Preserves the source address for the network policy.
  externalTrafficPolicy: Local
  {{- with $services.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  {{- end }}
  # A replica only becomes ready once the leader has reached it.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: {{ quote $pool.name }}
    statefulset.kubernetes.io/pod-name: {{ $pod }}
  ports:
    - name: grpc
      port: 7433
    - name: peers
      port: 7435
{{- end }}
{{- end }}
{{- end }}
