{{- $values := .Values.certManager | default dict }}
{{- if $values.enabled }}
{{- $name := include "consentd.fullname" . }}
{{- $labels := include "consentd.labels" (list . $name) }}
{{- $ca := printf "%s-ca" $name }}

{{- if and $values.issuerRef $values.caSecret }}
  {{- fail "certManager.issuerRef and certManager.caSecret are mutually exclusive: set only one" }}
{{- end }}

{{- if not (or $values.issuerRef $values.caSecret) }}
{{- if not .Values.replicas }}
  {{- fail "learners need the voters' CA: set certManager.caSecret or certManager.issuerRef" }}
{{- end }}
{{- if and (lookup "v1" "Secret" .Release.Namespace .Values.secrets.tls) (not (lookup "v1" "Secret" .Release.Namespace $ca)) }}
  {{- fail (printf "the secret %s exists, and its clients wouldn't trust a new CA: set certManager.caSecret to the current CA" .Values.secrets.tls) }}
{{- end }}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $name }}-self-signed
  {{- include "consentd.namespace" $ }}
  labels:
    {{- $labels | nindent 4 }}
spec:
  selfSigned: {}
---
# A dedicated CA, because replicas trust the certificates of their CA as peers.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $ca }}
  {{- include "consentd.namespace" $ }}
  labels:
    {{- $labels | nindent 4 }}
spec:
  isCA: true
  commonName: {{ $ca }}
  secretName: {{ $ca }}
  duration: 87600h
  # With the same key, the clients' copies of ca.crt stay valid after a renewal.
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Never}
  issuerRef:
    name: {{ $name }}-self-signed
{{- end }}

{{- if not $values.issuerRef }}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $ca }}
  {{- include "consentd.namespace" $ }}
  labels:
    {{- $labels | nindent 4 }}
spec:
  ca:
    secretName: {{ $values.caSecret | default $ca | quote }}
{{- end }}

{{- /* Seven pods of each pool are always listed, so that a new pod doesn't wait for a new certificate. */}}
{{- $learners := (.Values.learners | default dict).replicas | default 0 }}
{{- $names := list "consentd" }}
{{- range $pool, $size := dict $name 7 (printf "%s-learner" $name) (max 7 $learners) }}
  {{- range list $pool (printf "*.%s-members" $pool) }}
    {{- $service := printf "%s.%s.svc" . $.Release.Namespace }}
    {{- $names = concat $names (list . $service (printf "%s.cluster.local" $service)) }}
  {{- end }}
  {{- range until (int $size) }}
    {{- $names = append $names (printf "%s-%d" $pool .) }}
  {{- end }}
{{- end }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ quote $name }}
  {{- include "consentd.namespace" $ }}
  labels:
    {{- $labels | nindent 4 }}
spec:
  commonName: consentd
  secretName: {{ quote .Values.secrets.tls }}
  duration: {{ $values.duration | default "2160h" }}
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  # A replica is both a server and a client of its peers.
  usages: [digital signature, server auth, client auth]
  dnsNames:
    {{- concat $names ($values.extraDnsNames | default list) | uniq | toYaml | nindent 4 }}
  issuerRef:
    {{- $values.issuerRef | default (dict "name" $ca) | toYaml | nindent 4 }}
{{- end }}
