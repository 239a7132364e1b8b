{{- range include "consentd.pools" . | fromJsonArray }}
{{- $isLearner := eq .role "learner" }}
{{- /* Only the leader writes backups, and a learner never leads. */}}
{{- $hasBackups := and $.Values.backups.enabled (not $isLearner) }}
---
# All pods get the same flags. The pod name is the node id, and part of the advertised address.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ quote .name }}
  {{- include "consentd.namespace" $ }}
  labels:
    {{- include "consentd.labels" (list $ .name) | nindent 4 }}
spec:
  serviceName: {{ .name }}-members
  replicas: {{ int .replicas }}
  # No replica is ready until it has found the others, so they must start in parallel.
  podManagementPolicy: Parallel
  # A rolling update waits for each pod to be ready before it replaces the next. However, an update that starts while a
  # pod is down still replaces another one, which loses the quorum, and the disruption budget doesn't apply to updates.
  # Check "consentd cluster status" first.
  updateStrategy:
    type: {{ $.Values.updateStrategy }}
  # Clients back off from a restarting replica for a few seconds. Let them return before the next one restarts.
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ quote .name }}
  template:
    metadata:
      labels:
        {{- include "consentd.podLabels" (list $ .) | nindent 8 }}
      {{- with .podAnnotations }}
      annotations:
        {{- include "consentd.stringMap" . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "consentd.podSettings" (list $ .) | trim | nindent 6 }}
      automountServiceAccountToken: {{ ($.Values.serviceAccount | default dict).automount | default false }}
      # 5 s of --shutdown-delay, 5 s to transfer leadership, 30 s for in-flight calls, and 15 s to shut down.
      terminationGracePeriodSeconds: 60
      affinity:
        {{- include "consentd.affinity" . | trim | nindent 8 }}
      {{- if ne .spreadOverZones "none" }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ eq .spreadOverZones "required" | ternary "DoNotSchedule" "ScheduleAnyway" }}
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: {{ quote .name }}
      {{- end }}
      containers:
        - name: consentd
          {{- include "consentd.containerSettings" $ | nindent 10 }}
          args:
            - serve
            - --data-dir=/var/lib/consentd/data
            - --node-id=$(POD_NAME)
            - --listen=0.0.0.0:7433
            - --http-listen=0.0.0.0:7436
            - --ops-listen=0.0.0.0:7434
            - --raft-listen=0.0.0.0:7435
            {{- $local := printf "$(POD_NAME).%s-members.$(POD_NAMESPACE).svc:7435" .name }}
            - {{ printf "--advertise=%s" (.advertise | default $local) | quote }}
            {{- if or $isLearner (gt (len .join) 1) }}
            - {{ printf "--join=%s" (join "," .join) | quote }}
            {{- end }}
            {{- if $isLearner }}
            - --learner
            {{- else }}
            - --bootstrap-expect={{ int .replicas }}
            {{- end }}
            - --pseudonym-key-file=/etc/consentd/key/pseudonym.key
            - --callers=/etc/consentd/callers/callers.yaml
            # One certificate for callers and for the other replicas.
            - --tls-cert=/etc/consentd/tls/tls.crt
            - --tls-key=/etc/consentd/tls/tls.key
            - --peer-tls-cert=/etc/consentd/tls/tls.crt
            - --peer-tls-key=/etc/consentd/tls/tls.key
            - --peer-tls-ca=/etc/consentd/tls/ca.crt
            # Kubernetes keeps routing calls to a pod for a moment after it sends SIGTERM.
            - --shutdown-delay=5s
            {{- if $hasBackups }}
            - --backup-to=/backups
            - --backup-every={{ $.Values.backups.every }}
            - --backup-keep={{ int $.Values.backups.keep }}
            {{- end }}
            {{- range .extraArgs }}
            - {{ quote . }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            {{- if $.Values.joinOnly }}
            - name: CONSENTD_JOIN_ONLY
              value: "true"
            {{- end }}
            {{- if $.Values.holdUpgrade }}
            # An older image ignores this variable, but would reject the flag.
            - name: CONSENTD_HOLD_UPGRADE
              value: "true"
            {{- end }}
            {{- with $.Values.extraEnv }}
            {{- include "consentd.stringValues" . | nindent 12 }}
            {{- end }}
          ports:
            - name: grpc
              containerPort: 7433
            - name: http
              containerPort: 7436
            - name: ops
              containerPort: 7434
            - name: peers
              containerPort: 7435
          readinessProbe:
            httpGet:
              path: /readyz
              port: ops
              scheme: HTTPS
            periodSeconds: 2
          livenessProbe:
            httpGet:
              path: /livez
              port: ops
              scheme: HTTPS
            periodSeconds: 10
            failureThreshold: 6
          resources:
            {{- toYaml .resources | nindent 12 }}
          volumeMounts:
            - name: data
              mountPath: /var/lib/consentd
            - name: key
              mountPath: /etc/consentd/key
              readOnly: true
            - name: tls
              mountPath: /etc/consentd/tls
              readOnly: true
            - name: callers
              mountPath: /etc/consentd/callers
              readOnly: true
            {{- if $hasBackups }}
            - name: backups
              mountPath: /backups
            {{- end }}
            {{- with $.Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: key
          secret:
            secretName: {{ quote $.Values.secrets.pseudonymKey }}
            defaultMode: 0440
        - name: tls
          secret:
            secretName: {{ quote $.Values.secrets.tls }}
            defaultMode: 0440
        - name: callers
          secret:
            secretName: {{ quote $.Values.secrets.callers }}
            defaultMode: 0440
        {{- if $hasBackups }}
        - name: backups
          persistentVolumeClaim:
            claimName: {{ $.Values.backups.existingClaim | default (printf "%s-backups" .name) | quote }}
        {{- end }}
        {{- with $.Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .storage.size }}
{{- end }}
