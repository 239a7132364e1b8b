{{- range include "consentd.pools" . | fromJsonArray }}
---
# DNS names of individual replicas, such as {{ .name }}-0.{{ .name }}-members.
apiVersion: v1
kind: Service
metadata:
  name: {{ .name }}-members
  {{- include "consentd.namespace" $ }}
  labels:
    {{- include "consentd.labels" (list $ .name) | nindent 4 }}
spec:
  clusterIP: None
  # Replicas have to find each other before any of them is ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: {{ quote .name }}
  ports:
    - name: grpc
      port: 7433
    - name: peers
      port: 7435
---
# The endpoint for applications. It routes only to ready replicas.
apiVersion: v1
kind: Service
metadata:
  name: {{ quote .name }}
  {{- include "consentd.namespace" $ }}
  labels:
    {{- include "consentd.labels" (list $ .name) | nindent 4 }}
spec:
  selector:
    app.kubernetes.io/name: {{ quote .name }}
  ports:
    - name: grpc
      port: 7433
    - name: http
      port: 7436
{{- end }}
