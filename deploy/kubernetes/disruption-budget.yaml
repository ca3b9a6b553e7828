apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: telegraft
  labels:
    app.kubernetes.io/name: telegraft
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: telegraft
