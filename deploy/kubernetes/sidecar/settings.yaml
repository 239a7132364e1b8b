# The values that kustomization.yaml copies into the application's pods.
apiVersion: v1
kind: ConfigMap
metadata:
  name: consentd-sidecar-settings
  annotations:
    # Kustomize omits this object from its output.
    config.kubernetes.io/local-config: "true"
data:
  socketGroup: "65532"
  socketDirectory: /run/consentd
  tokenDirectory: /etc/consentd-application
  tokenFile: /etc/consentd-application/token
