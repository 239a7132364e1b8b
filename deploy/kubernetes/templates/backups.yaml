{{- if and .Values.backups.enabled (not .Values.backups.existingClaim) }}
{{- /* Most default classes lack ReadWriteMany, and no replica would start without its volume. */}}
{{- $hint := "backups need a volume for all replicas: set backups.className to a storage class with ReadWriteMany, or set backups.existingClaim" }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ include "consentd.fullname" . }}-backups
  {{- include "consentd.namespace" $ }}
  labels:
    {{- include "consentd.labels" (list . (include "consentd.fullname" .)) | nindent 4 }}
  annotations:
    # Backups outlive "helm uninstall".
    helm.sh/resource-policy: keep
spec:
  accessModes: [ReadWriteMany]
  storageClassName: {{ required $hint .Values.backups.className | quote }}
  resources:
    requests:
      storage: {{ .Values.backups.size }}
{{- end }}
