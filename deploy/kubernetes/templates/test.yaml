{{- /*
"helm template | kubectl apply" must not create these pods, because a second apply can't change them.
Helm knows kinds, such as v1/Pod, only when it has asked an API server. Unlike lookup, this condition
needs neither a permission nor an existing namespace.
*/}}
{{- if .Capabilities.APIVersions.Has "v1/Pod" }}
{{- range $pool := include "consentd.pools" . | fromJsonArray }}
{{- /* Under the pool's name, the services and the disruption budget would select these pods. */}}
{{- $test := merge (dict "name" (printf "%s-test" .name) "role" "test") $pool }}
{{- range until (int .replicas) }}
---
# "helm test" runs this pod, which fails unless its replica is reachable and has fresh data.
apiVersion: v1
kind: Pod
metadata:
  name: {{ $test.name }}-{{ . }}
  {{- include "consentd.namespace" $ }}
  labels:
    {{- include "consentd.podLabels" (list $ $test) | nindent 4 }}
  annotations:
    {{- $annotations := merge (dict "helm.sh/hook" "test") ($pool.podAnnotations | default dict) }}
    {{- include "consentd.stringMap" $annotations | nindent 4 }}
spec:
  {{- include "consentd.podSettings" (list $ $pool) | trim | nindent 2 }}
  automountServiceAccountToken: false
  restartPolicy: Never
  containers:
    - name: test
      {{- include "consentd.containerSettings" $ | nindent 6 }}
      args: [ready, "{{ $pool.name }}-{{ . }}.{{ $pool.name }}-members:7434"]
      resources:
        requests: {cpu: 10m, memory: 64Mi}
        limits: {memory: 128Mi}
{{- end }}
{{- end }}
{{- end }}
