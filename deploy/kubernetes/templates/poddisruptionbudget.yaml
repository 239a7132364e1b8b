# Replicas are evicted one at a time, because a majority has to run.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: consentd
  labels:
    app.kubernetes.io/name: consentd
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: consentd
