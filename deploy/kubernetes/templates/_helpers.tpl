{{- /*
Helm removes a value that the user sets to null, so the templates have to work without the values
that the schema doesn't require.
*/}}

{{- /*
The prefix of all names. It doesn't include the release name, because pod names are node ids,
and also appear in certificates and volume names.
*/}}
{{- define "consentd.fullname" -}}
{{ .Values.fullnameOverride | default "consentd" }}
{{- end }}

{{- /*
The labels of the release. Selectors use only app.kubernetes.io/name, whose value is the name of a
pool: the selector of an installed StatefulSet can't be changed.
*/}}
{{- define "consentd.releaseLabels" -}}
app.kubernetes.io/instance: {{ quote .Release.Name }}
app.kubernetes.io/managed-by: {{ quote .Release.Service }}
app.kubernetes.io/version: {{ include "consentd.labelValue" .Chart.AppVersion }}
helm.sh/chart: {{ include "consentd.labelValue" (printf "%s-%s" .Chart.Name .Chart.Version) }}
{{- end }}

{{- define "consentd.labelValue" -}}
{{ regexReplaceAll "[^A-Za-z0-9._-]" . "_" | trunc 63 | trimAll "._-" | quote }}
{{- end }}

{{- /* The labels of an object. The argument is a list of the root context and a pool's name. */}}
{{- define "consentd.labels" -}}
app.kubernetes.io/name: {{ quote (last .) }}
{{ include "consentd.releaseLabels" (first .) }}
{{- end }}

{{- /* A selector for voters and learners. */}}
{{- define "consentd.replicaSelector" -}}
{{- $name := include "consentd.fullname" . -}}
matchExpressions:
  - key: app.kubernetes.io/name
    operator: In
    values: {{ list $name (printf "%s-learner" $name) | toJson }}
{{- end }}

{{- /* The pools that have replicas, as a JSON list. Each includes all per-pool settings. */}}
{{- define "consentd.pools" -}}
{{- $name := include "consentd.fullname" . }}
{{- $replaced := list "replicas" "advertise" "nodeSelector" "tolerations" "affinity" "priorityClassName" "spreadOverZones" }}
{{- $merged := list "storage" "resources" "podLabels" "podAnnotations" }}

{{- $voters := dict "name" $name "role" "voter" "join" list "extraArgs" .Values.extraArgs }}
{{- range concat $replaced $merged }}
  {{- $_ := set $voters . (index $.Values .) }}
{{- end }}
{{- range until (int .Values.replicas) }}
  {{- $_ := set $voters "join" (append $voters.join (printf "%s-%d.%s-members:7433" $name . $name)) }}
{{- end }}

{{- $learners := fromJson (toJson $voters) }}
{{- $_ := mergeOverwrite $learners (dict "name" (printf "%s-learner" $name) "role" "learner") }}
{{- $_ := set $learners "replicas" 0 }}
{{- range $key, $value := .Values.learners }}
  {{- if has $key $replaced }}
    {{- $_ := set $learners $key $value }}
  {{- else if has $key $merged }}
    {{- $_ := set $learners $key (mergeOverwrite (index $learners $key | default dict) $value) }}
  {{- else }}
    {{- /* extraArgs and join */}}
    {{- $_ := set $learners $key (concat (index $learners $key | default list) $value) }}
  {{- end }}
{{- end }}

{{- $pools := list }}
{{- range list $voters $learners }}
  {{- if .replicas }}
    {{- $pools = append $pools . }}
  {{- end }}
{{- end }}
{{- toJson $pools }}
{{- end }}

{{- /*
A value as a string. Kubernetes rejects the number or boolean that Helm produces for "--set a=1".
toString would print a large number with an exponent.
*/}}
{{- define "consentd.string" -}}
{{ kindIs "string" . | ternary . (toJson .) }}
{{- end }}

{{- /* A map with all values as strings, and without those that are null. */}}
{{- define "consentd.stringMap" -}}
{{- $strings := dict }}
{{- range $key, $value := . }}
  {{- if not (kindIs "invalid" $value) }}
    {{- $_ := set $strings $key (include "consentd.string" $value) }}
  {{- end }}
{{- end }}
{{- toYaml $strings }}
{{- end }}

{{- /* A list of tolerations or environment variables, with each "value" as a string. */}}
{{- define "consentd.stringValues" -}}
{{- $items := deepCopy . }}
{{- range $items }}
  {{- if hasKey . "value" }}
    {{- $_ := set . "value" (include "consentd.string" .value) }}
  {{- end }}
{{- end }}
{{- toYaml $items }}
{{- end }}

{{- /* The labels of a pool's pods. The argument is a list of the root context and the pool. */}}
{{- define "consentd.podLabels" -}}
{{- $pool := last . }}
{{- $labels := dict "app.kubernetes.io/instance" (first .).Release.Name "app.kubernetes.io/component" $pool.role }}
{{- $_ := mergeOverwrite $labels ($pool.podLabels | default dict) }}
{{- include "consentd.stringMap" (set $labels "app.kubernetes.io/name" $pool.name) }}
{{- end }}

{{- /* A pool's affinity. Unless it has a podAntiAffinity, its pods prefer different nodes. */}}
{{- define "consentd.affinity" -}}
{{- $affinity := .affinity | default dict }}
{{- if not (hasKey $affinity "podAntiAffinity") -}}
podAntiAffinity:
  preferredDuringSchedulingIgnoredDuringExecution:
    - weight: 100
      podAffinityTerm:
        topologyKey: kubernetes.io/hostname
        labelSelector:
          matchLabels:
            app.kubernetes.io/name: {{ quote .name }}
{{- end }}
{{- with $affinity }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- /* The name of the pods' service account, or nothing for the namespace's default. */}}
{{- define "consentd.serviceAccountName" -}}
{{- with .Values.serviceAccount }}
  {{- .name | default (.create | default false | ternary (include "consentd.fullname" $) "") }}
{{- end }}
{{- end }}

{{- /*
The settings that a pool's replicas share with their test and repair pods. The argument is a list of
the root context and the pool.
*/}}
{{- define "consentd.podSettings" -}}
{{- $root := first . }}
{{- $pool := last . }}
{{- with include "consentd.serviceAccountName" $root }}
serviceAccountName: {{ quote . }}
{{- end }}
{{- with $pool.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- with $pool.nodeSelector }}
nodeSelector:
  {{- include "consentd.stringMap" . | nindent 2 }}
{{- end }}
{{- with $pool.tolerations }}
tolerations:
  {{- include "consentd.stringValues" . | nindent 2 }}
{{- end }}
{{- with $root.Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
securityContext:
  {{- toYaml $root.Values.podSecurityContext | nindent 2 }}
{{- end }}

{{- /* The image and security context of every container. */}}
{{- define "consentd.containerSettings" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
{{- with .Values.image.pullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end }}

{{- /*
An object's metadata.namespace. "helm template" without -n reports the namespace "default", which is
omitted so that kubectl can still choose one.
*/}}
{{- define "consentd.namespace" }}
{{- if ne .Release.Namespace "default" }}
  namespace: {{ quote .Release.Namespace }}
{{- end }}
{{- end }}
