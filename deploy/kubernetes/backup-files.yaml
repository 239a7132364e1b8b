# A pod for reading scheduled backups, because the consentd image has neither ls nor cat.
# repair.md has the commands. The chart doesn't install it.
apiVersion: v1
kind: Pod
metadata:
  name: backup-files
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  automountServiceAccountToken: false
  securityContext:
    runAsNonRoot: true
    # Only the replicas' user can read the files, so match podSecurityContext in your values.
    runAsUser: 65532
    runAsGroup: 65532
    seccompProfile:
      type: RuntimeDefault
  containers:
    - name: files
      image: busybox:1.37
      command: [sleep, "86400"]
      securityContext:
        allowPrivilegeEscalation: false
        capabilities:
          drop: [ALL]
      volumeMounts:
        - name: backups
          mountPath: /backups
          readOnly: true
  volumes:
    - name: backups
      persistentVolumeClaim:
        claimName: consentd-backups # adjust for fullnameOverride or backups.existingClaim
