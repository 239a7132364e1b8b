{{- with $replica := .Values.repair }}
{{- $pool := dict }}
{{- range include "consentd.pools" $ | fromJsonArray }}
  {{- if regexMatch (printf "^%s-[0-9]+$" .name) $replica }}
    {{- $pool = . }}
  {{- end }}
{{- end }}
{{- $name := include "consentd.fullname" $ }}
{{- if not $pool }}
  {{- fail (printf "unknown replica %q: use a pod's name, such as %s-0" $replica $name) }}
{{- end }}
{{- $repair := merge (dict "name" (printf "%s-repair" $name) "role" "repair") $pool }}
# An idle pod for running offline commands on a replica's volume. See repair.md.
apiVersion: v1
kind: Pod
metadata:
  name: {{ $repair.name }}
  {{- include "consentd.namespace" $ }}
  labels:
    {{- include "consentd.podLabels" (list $ $repair) | nindent 4 }}
    # A pod that matches its own affinity can also be scheduled when the replica has no pod.
    statefulset.kubernetes.io/pod-name: {{ $replica }}
  {{- with $pool.podAnnotations }}
  annotations:
    {{- include "consentd.stringMap" . | nindent 4 }}
  {{- end }}
spec:
  {{- include "consentd.podSettings" (list $ $pool) | trim | nindent 2 }}
  automountServiceAccountToken: false
  terminationGracePeriodSeconds: 1
  # Only pods on the same node can share a ReadWriteOnce volume.
  affinity:
    podAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels:
              statefulset.kubernetes.io/pod-name: {{ $replica }}
  containers:
    - name: repair
      {{- include "consentd.containerSettings" $ | nindent 6 }}
      # The image has no sleep command, so this one waits for input that never arrives.
      args: [cluster, inspect, "-"]
      stdin: true
      # The requests are low because a failing replica still reserves its share of the node.
      resources:
        requests: {cpu: 10m, memory: 64Mi}
        limits: {{ $pool.resources.limits | default dict | toJson }}
      volumeMounts:
        - name: data
          mountPath: /var/lib/consentd
        # Offline commands find the key at the path that the replica last used.
        - name: key
          mountPath: /etc/consentd/key
          readOnly: true
        # A backup copies a read-only data directory here.
        - name: tmp
          mountPath: /tmp
  volumes:
    - name: data
      persistentVolumeClaim:
        claimName: data-{{ $replica }}
    - name: key
      secret:
        secretName: {{ quote $.Values.secrets.pseudonymKey }}
        defaultMode: 0440
    - name: tmp
      emptyDir: {}
{{- end }}
