# Gives each pod a stable name, such as telegraft-0.telegraft-peers.
apiVersion: v1
kind: Service
metadata:
  name: telegraft-peers
  labels:
    app.kubernetes.io/name: telegraft
spec:
  clusterIP: None
  # A pod becomes ready only after it has reached its peers by name.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: telegraft
  ports:
    - name: https
      port: 8101
      targetPort: https
    - name: peer
      port: 9101
      targetPort: peer
---
# For clients: the pods that are ready.
apiVersion: v1
kind: Service
metadata:
  name: telegraft
  labels:
    app.kubernetes.io/name: telegraft
spec:
  selector:
    app.kubernetes.io/name: telegraft
  ports:
    - name: https
      port: 8101
      targetPort: https
