# A cluster of three replicas. "make generate" renders this file from the chart: change templates/ instead.
# In your own copy, replace the image by that of your registry, as operations.md says.
---
# Only pods with the label consentd-client can reach the API, and they still need a token.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: "consentd"
  labels:
    app.kubernetes.io/name: "consentd"
    app.kubernetes.io/instance: "consentd"
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: "consentd"
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchExpressions:
              - key: app.kubernetes.io/name
                operator: In
                values: ["consentd","consentd-learner"]
      ports:
        - port: 7433
        - port: 7435
    - from:
        - podSelector:
            matchLabels:
              consentd-client: "true"
        - podSelector:
            matchLabels:
              consentd-client: "true"
          namespaceSelector:
            matchLabels:
              consentd-client: "true"
      ports:
        - port: 7433
        - port: 7436
    # Metrics and probes. The kubelet's probes come from the node.
    - ports:
        - port: 7434
---
# Replicas are evicted one at a time, so that the others keep answering.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: "consentd"
  labels:
    app.kubernetes.io/name: "consentd"
    app.kubernetes.io/instance: "consentd"
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: "consentd"
---
# DNS names of individual replicas, such as consentd-0.consentd-members.
apiVersion: v1
kind: Service
metadata:
  name: consentd-members
  labels:
    app.kubernetes.io/name: "consentd"
    app.kubernetes.io/instance: "consentd"
spec:
  clusterIP: None
  # Replicas have to find each other before any of them is ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: "consentd"
  ports:
    - name: grpc
      port: 7433
    - name: peers
      port: 7435
---
# The endpoint for applications. It routes only to ready replicas.
apiVersion: v1
kind: Service
metadata:
  name: "consentd"
  labels:
    app.kubernetes.io/name: "consentd"
    app.kubernetes.io/instance: "consentd"
spec:
  selector:
    app.kubernetes.io/name: "consentd"
  ports:
    - name: grpc
      port: 7433
    - name: http
      port: 7436
---
# All pods get the same flags. The pod name is the node id, and part of the advertised address.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: "consentd"
  labels:
    app.kubernetes.io/name: "consentd"
    app.kubernetes.io/instance: "consentd"
spec:
  serviceName: consentd-members
  replicas: 3
  # No replica is ready until it has found the others, so they must start in parallel.
  podManagementPolicy: Parallel
  # A rolling update waits for each pod to be ready before it replaces the next. However, an update that starts while a
  # pod is down still replaces another one, which loses the quorum, and the disruption budget doesn't apply to updates.
  # Check "consentd cluster status" first.
  updateStrategy:
    type: RollingUpdate
  # Clients back off from a restarting replica for a few seconds. Let them return before the next one restarts.
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: "consentd"
  template:
    metadata:
      labels:
        app.kubernetes.io/component: voter
        app.kubernetes.io/instance: consentd
        app.kubernetes.io/name: consentd
    spec:
      securityContext:
        fsGroup: 65532
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      automountServiceAccountToken: false
      # 5 s of --shutdown-delay, 5 s to transfer leadership, 30 s for in-flight calls, and 15 s to shut down.
      terminationGracePeriodSeconds: 60
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: "consentd"
      containers:
        - name: consentd
          image: "consentd:latest"
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          args:
            - serve
            - --data-dir=/var/lib/consentd/data
            - --node-id=$(POD_NAME)
            - --listen=0.0.0.0:7433
            - --http-listen=0.0.0.0:7436
            - --ops-listen=0.0.0.0:7434
            - --raft-listen=0.0.0.0:7435
            - "--advertise=$(POD_NAME).consentd-members.$(POD_NAMESPACE).svc:7435"
            - "--join=consentd-0.consentd-members:7433,consentd-1.consentd-members:7433,consentd-2.consentd-members:7433"
            - --bootstrap-expect=3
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
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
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
            limits:
              memory: 2Gi
            requests:
              cpu: "1"
              memory: 2Gi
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
      volumes:
        - name: key
          secret:
            secretName: "consentd-pseudonym-key"
            defaultMode: 0440
        - name: tls
          secret:
            secretName: "consentd-tls"
            defaultMode: 0440
        - name: callers
          secret:
            secretName: "consentd-callers"
            defaultMode: 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 20Gi
