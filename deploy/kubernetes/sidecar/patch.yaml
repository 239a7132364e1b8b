# The container of ../sidecar.yaml, which explains its settings.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: any
spec:
  template:
    metadata:
      labels:
        consentd-client: "true"
    spec:
      initContainers:
        - name: consentd
          image: consentd-sidecar:latest
          restartPolicy: Always
          args:
            - --upstream=consentd-0.consentd-members.$(REPLICAS_NAMESPACE).svc:7433,consentd-1.consentd-members.$(REPLICAS_NAMESPACE).svc:7433,consentd-2.consentd-members.$(REPLICAS_NAMESPACE).svc:7433
            - --upstream-tls-ca=/etc/consentd/ca.crt
            - --upstream-tls-server-name=consentd
            - --upstream-token-file=/etc/consentd/sidecar.token
            - --listen=unix:///run/consentd/consentd.sock
            - --listen=127.0.0.1:7433
            - --http-listen=127.0.0.1:7436
            - --ops-listen=0.0.0.0:7434
            - --allow-unauthenticated-network-access
            - --drain-timeout=5s
          env:
            - name: REPLICAS_NAMESPACE
              valueFrom:
                configMapKeyRef:
                  name: consentd-replicas
                  key: namespace
          ports:
            - name: ops
              containerPort: 7434
          startupProbe:
            httpGet:
              path: /startupz?strict
              port: ops
            periodSeconds: 1
            failureThreshold: 60
          livenessProbe:
            httpGet:
              path: /livez
              port: ops
            periodSeconds: 10
            failureThreshold: 6
          resources:
            requests:
              cpu: 100m
              memory: 384Mi
            limits:
              memory: 512Mi
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
            seccompProfile:
              type: RuntimeDefault
          volumeMounts:
            - name: consentd-socket
              mountPath: /run/consentd
            - name: consentd-sidecar
              mountPath: /etc/consentd
              readOnly: true
      volumes:
        - name: consentd-socket
          emptyDir:
            medium: Memory
            sizeLimit: 1Mi
        - name: consentd-sidecar
          secret:
            secretName: consentd-sidecar
        - name: consentd-application
          secret:
            secretName: consentd-application
            # A secret without this key keeps the pod from starting.
            items: [{key: token, path: token}]
