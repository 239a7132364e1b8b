{{- if .Values.podMonitor.enabled }}
{{- $fullname := include "consentd.fullname" . }}
{{- $labels := mergeOverwrite (include "consentd.releaseLabels" . | fromYaml) .Values.podMonitor.labels }}
{{- $_ := set $labels "app.kubernetes.io/name" $fullname }}
{{- /* A job is named NAMESPACE/NAME, and the alerts need "consentd" in that name. */}}
{{- $name := contains "consentd" $fullname | ternary $fullname (printf "%s-consentd" $fullname) }}
# Voters and learners share a job, because the alerts treat each job as one cluster.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  {{- include "consentd.namespace" $ }}
  labels:
    {{- include "consentd.stringMap" $labels | nindent 4 }}
spec:
  selector:
    {{- include "consentd.replicaSelector" . | nindent 4 }}
  podMetricsEndpoints:
    - port: ops
      scheme: https
      tlsConfig:
        # Prometheus connects to the pod's IP address, which isn't in the certificate.
        serverName: consentd
        ca:
          secret:
            name: {{ quote .Values.secrets.prometheus }}
            key: ca.crt
      authorization:
        credentials:
          name: {{ quote .Values.secrets.prometheus }}
          key: prometheus.token
      {{- with .Values.podMonitor.job }}
      relabelings:
        - action: replace
          targetLabel: job
          replacement: {{ quote . }}
      {{- end }}
{{- if dig "sidecars" true .Values.podMonitor }}
---
# All sidecars share a job, because their alerts fire on a percentage of the fleet.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}-sidecar
  {{- include "consentd.namespace" $ }}
  labels:
    {{- include "consentd.stringMap" $labels | nindent 4 }}
spec:
  namespaceSelector:
    {{- with .Values.applicationNamespaces }}
    matchNames: {{ append . $.Release.Namespace | uniq | toJson }}
    {{- else }}
    # A PodMonitor can't select namespaces by a label.
    any: true
    {{- end }}
  selector:
    matchLabels:
      consentd-client: "true"
    matchExpressions:
      # podLabels may give replicas that label.
      - key: app.kubernetes.io/name
        operator: NotIn
        values: {{ list $fullname (printf "%s-learner" $fullname) | toJson }}
  podMetricsEndpoints:
    - port: ops
      relabelings:
        # The application's own container may have a port of that name.
        - action: keep
          sourceLabels: [__meta_kubernetes_pod_container_name]
          regex: consentd.*
        # A pending pod serves no checks yet. Its sidecar may wait minutes for another init container, which isn't an
        # outage.
        - action: drop
          sourceLabels: [__meta_kubernetes_pod_phase]
          regex: Pending
{{- end }}
{{- end }}
