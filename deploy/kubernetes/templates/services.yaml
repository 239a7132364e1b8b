# The names of single replicas, such as consentd-0.consentd-members.
apiVersion: v1
kind: Service
metadata:
  name: consentd-members
  labels:
    app.kubernetes.io/name: consentd
spec:
  clusterIP: None
  # Replicas have to find each other before any of them is ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: consentd
  ports:
    - name: grpc
      port: 7433
    - name: peers
      port: 7435
---
# Where applications ask: only replicas that are ready.
apiVersion: v1
kind: Service
metadata:
  name: consentd
  labels:
    app.kubernetes.io/name: consentd
spec:
  selector:
    app.kubernetes.io/name: consentd
  ports:
    - name: grpc
      port: 7433
    - name: http
      port: 7436
