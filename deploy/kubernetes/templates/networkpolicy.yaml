# Only pods with the label consentd-client reach the API. There they also need a token.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: consentd
  labels:
    app.kubernetes.io/name: consentd
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: consentd
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: consentd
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
            {{- with .Values.applicationNamespaces }}
            matchExpressions:
              - key: kubernetes.io/metadata.name
                operator: In
                values: {{ toJson . }}
            {{- else }}
            matchLabels:
              consentd-client: "true"
            {{- end }}
      ports:
        - port: 7433
        - port: 7436
    # Metrics and probes. The kubelet's probes come from the node.
    - ports:
        - port: 7434
