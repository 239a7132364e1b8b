# Existing workloads for the Kustomize component: one with settings to keep, a minimal one, and one
# that opts out.
apiVersion: apps/v1
kind: Deployment
metadata: {name: full}
spec:
  template:
    spec:
      securityContext: {fsGroup: 33, supplementalGroups: [7]}
      initContainers: [{name: migrate, image: migrate}]
      containers:
        - name: web
          image: web
          env: [{name: CONSENTD_ADDR, value: own}]
          volumeMounts: [{name: consentd-outbox, mountPath: /outbox}]
        - {name: worker, image: worker}
      volumes: [{name: consentd-outbox, emptyDir: {}}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: minimal}
spec:
  template:
    spec:
      containers: [{name: api, image: api}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: excluded, labels: {consentd-client: "false"}}
spec:
  template:
    spec:
      containers: [{name: redis, image: redis}]
