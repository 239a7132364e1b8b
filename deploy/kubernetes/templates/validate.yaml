{{- /* Validation that needs a clearer message than the schema can give. This file renders no object. */}}
{{- $name := include "consentd.fullname" . }}
{{- $learners := .Values.learners | default dict }}
{{- $account := .Values.serviceAccount | default dict }}

{{- if .Values.replicas }}
  {{- if $learners.join }}
    {{- fail "learners.join is for a release without voters: remove it, or set replicas to 0" }}
  {{- end }}
{{- else if not (and $learners.replicas $learners.join) }}
  {{- fail "replicas is 0, which is for a release with only learners: set learners.replicas and learners.join, or set replicas to 3" }}
{{- else if .Values.backups.enabled }}
  {{- fail "backups.enabled is set, but learners write no backups: set it in the voters' release instead" }}
{{- end }}

{{- if and $account.annotations (not $account.create) }}
  {{- fail "serviceAccount.annotations need a service account of this chart: set serviceAccount.create to true" }}
{{- end }}

{{- $variables := list "$(POD_NAME)" "$(POD_NAMESPACE)" }}
{{- range .Values.extraEnv }}
  {{- $variable := printf "$(%s)" .name }}
  {{- if has $variable $variables }}
    {{- fail (printf "the variable %s is already set: remove it from extraEnv" .name) }}
  {{- end }}
  {{- $variables = append $variables $variable }}
{{- end }}

{{- range $pool := include "consentd.pools" . | fromJsonArray }}
  {{- with .advertise }}
    {{- $used := regexFindAll "[$][(][^)]*[)]" . -1 }}
    {{- /* Kubernetes leaves an unknown variable in the address. */}}
    {{- range $used }}
      {{- if not (has . $variables) }}
        {{- fail (printf "advertise %q has the unknown variable %s: define it in extraEnv" $pool.advertise .) }}
      {{- end }}
    {{- end }}
    {{- if and (gt (int $pool.replicas) 1) (not (without $used "$(POD_NAMESPACE)")) }}
      {{- fail (printf "advertise %q is the same address for all %ss: put $(POD_NAME) into it" . $pool.role) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- /*
Under another name, the voters would start a new cluster on empty volumes, without the opt-outs.
A parent chart's release may have other StatefulSets, also those of an alias of this chart.
*/}}
{{- if .Release.IsUpgrade }}
  {{- /* Helm itself needs no permission to list StatefulSets, so list them only if the name has changed. */}}
  {{- $voters := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
  {{- $pool := $voters | default (lookup "apps/v1" "StatefulSet" .Release.Namespace (printf "%s-learner" $name)) }}
  {{- $installed := list $pool }}
  {{- if ne (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $pool) .Release.Name }}
    {{- $installed = (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items }}
  {{- end }}

  {{- range $installed }}
    {{- $release := dig "annotations" "meta.helm.sh/release-name" "" .metadata }}
    {{- $chart := regexReplaceAll "-[0-9]+[.].*" (dig "labels" "helm.sh/chart" .metadata.name .metadata) "" }}
    {{- $isOurs := and (eq $release $.Release.Name) (eq $chart $.Chart.Name) }}
    {{- $hasVoters := not (has "--learner" ((first .spec.template.spec.containers).args | default list)) }}
    {{- $isKept := and $.Values.replicas (eq .metadata.name $name) }}
    {{- if and $isOurs $hasVoters (not $isKept) }}
      {{- fail (printf "this upgrade would delete the voters, the StatefulSet %s: keep fullnameOverride as it was, and replicas above 0" .metadata.name) }}
    {{- end }}
  {{- end }}
{{- end }}
