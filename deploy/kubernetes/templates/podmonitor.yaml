{{- if .Values.podMonitor.enabled }}
# The job is named NAMESPACE/consentd. The alerts need "consentd" in that name.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: consentd
  labels:
    {{- merge (dict "app.kubernetes.io/name" "consentd") .Values.podMonitor.labels | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: consentd
  podMetricsEndpoints:
    - port: ops
      scheme: https
      tlsConfig:
        # Prometheus connects to the pod's IP address, which the certificate doesn't have.
        serverName: consentd
        ca:
          secret:
            name: {{ quote .Values.secrets.prometheus }}
            key: ca.crt
      authorization:
        credentials:
          name: {{ quote .Values.secrets.prometheus }}
          key: prometheus.token
{{- end }}
