# An application with a native sidecar (Kubernetes 1.29 or later), which is an init container that keeps running. The
# sidecar starts before the application, and stops after it. The Kustomize component in sidecar/ adds the same
# container to an existing Deployment.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: shop
  labels:
    app.kubernetes.io/name: shop
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: shop
  template:
    metadata:
      labels:
        app.kubernetes.io/name: shop
        # The replicas' network policy and the PodMonitor for sidecars select this label.
        consentd-client: "true"
    spec:
      # Covers the shutdown of the application, and then of the sidecar.
      terminationGracePeriodSeconds: 60
      # The sidecar needs no service account token. Remove this line if your application calls the Kubernetes API.
      automountServiceAccountToken: false
      # Together with the containers' settings, this meets the restricted Pod Security Standard.
      securityContext:
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
        # This group owns the socket, and includes all containers in the pod.
        fsGroup: 2000
      initContainers:
        - name: consentd
          image: consentd-sidecar:latest # set your registry and version: see README.md
          restartPolicy: Always
          args:
            # List every replica by its DNS name. Names are resolved for each connection, so a pod that comes back with
            # a new address is found once the DNS cache has expired. Replicas that aren't ready are skipped.
            # "privacy" is the replicas' namespace.
            - --upstream=consentd-0.consentd-members.privacy.svc:7433,consentd-1.consentd-members.privacy.svc:7433,consentd-2.consentd-members.privacy.svc:7433
            - --upstream-tls-ca=/etc/consentd/ca.crt
            # The certificate contains this name, regardless of the namespace.
            - --upstream-tls-server-name=consentd
            # A token with the roles check-only and follow. It covers the application's checks, but no other calls.
            - --upstream-token-file=/etc/consentd/sidecar.token
            - --listen=unix:///run/consentd/consentd.sock
            # For gRPC libraries that can't use a unix socket, such as Java's.
            - --listen=127.0.0.1:7433
            # For the Python, JavaScript and PHP clients.
            - --http-listen=127.0.0.1:7436
            - --ops-listen=0.0.0.0:7434
            # Needed because probes and scrapes come from outside the pod. The API remains reachable only from inside.
            - --allow-unauthenticated-network-access
            # The application has already exited when the sidecar drains.
            - --drain-timeout=5s
          # The PodMonitor scrapes the port "ops" of the container "consentd".
          ports:
            - name: ops
              containerPort: 7434
          # The application starts when this probe succeeds: once the sidecar can answer checks, or after 30 s, so that
          # a cluster outage doesn't keep applications from starting. With "strict", a rejected token, a missing role or
          # an untrusted certificate keeps the probe failing, which stops the rollout. operations.md has the trade-off.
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
          # There is deliberately no readiness probe, because a cluster outage would then take all pods out of service
          # at once. Instead, checks fail closed.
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
      containers:
        - name: shop
          image: shop # your image
          securityContext:
            runAsUser: 1000 # your image's user
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
          env:
            # The fastest address for Go. Other gRPC clients use 127.0.0.1:7433, and HTTP clients http://127.0.0.1:7436.
            - name: CONSENTD_ADDR
              value: unix:///run/consentd/consentd.sock
            # The application records opt-outs with its own token, which the sidecar forwards.
            - name: CONSENTD_TOKEN_FILE
              value: /etc/consentd/shop.token
          volumeMounts:
            - name: consentd-socket
              mountPath: /run/consentd
            - name: shop-credentials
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
            defaultMode: 0440
        - name: shop-credentials
          secret:
            secretName: consentd-shop
            defaultMode: 0440
