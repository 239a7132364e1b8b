# Adds the sidecar to every Deployment that doesn't have the label consentd-client: "false".
# ../operations.md shows how to use it.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources: [settings.yaml]
patches:
  - path: patch.yaml
    target: &deployments {kind: Deployment, labelSelector: consentd-client!=false}
# Unlike a patch, a replacement can address containers without knowing their names. [name=X] also
# matches every name that contains X, so these names must be specific.
replacements:
  - source: {name: consentd-sidecar-settings, fieldPath: data.socketDirectory}
    targets:
      - select: *deployments
        options: {create: true}
        fieldPaths:
          - spec.template.spec.containers.*.volumeMounts.[name=consentd-socket].mountPath
  - source: {name: consentd-sidecar-settings, fieldPath: data.tokenDirectory}
    targets:
      - select: *deployments
        options: {create: true}
        fieldPaths:
          - spec.template.spec.containers.*.volumeMounts.[name=consentd-application].mountPath
  - source: {name: consentd-sidecar-settings, fieldPath: data.tokenFile}
    targets:
      - select: *deployments
        options: {create: true}
        fieldPaths:
          - spec.template.spec.containers.*.env.[name=CONSENTD_TOKEN_FILE].value
  # Without an fsGroup, the socket belongs to the sidecar's group. Setting fsGroup would change the
  # ownership of the application's volumes.
  - source: {name: consentd-sidecar-settings, fieldPath: data.socketGroup}
    targets:
      - select: *deployments
        options: {create: true}
        fieldPaths:
          - spec.template.spec.securityContext.supplementalGroups.[=65532]
