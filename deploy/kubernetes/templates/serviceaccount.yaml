{{- $account := .Values.serviceAccount | default dict }}
{{- if $account.create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "consentd.serviceAccountName" . | quote }}
  {{- include "consentd.namespace" $ }}
  labels:
    {{- include "consentd.labels" (list . (include "consentd.fullname" .)) | nindent 4 }}
  {{- with $account.annotations }}
  annotations:
    {{- include "consentd.stringMap" . | nindent 4 }}
  {{- end }}
automountServiceAccountToken: {{ $account.automount | default false }}
{{- end }}
