# Needs the secret telegraft-certs, and an image that the cluster can pull. See docs/operations/containers.md.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: telegraft
  labels:
    app.kubernetes.io/name: telegraft
spec:
  serviceName: telegraft-peers
  replicas: 3
  # No pod is ready without a majority, so they must start together.
  podManagementPolicy: Parallel
  # With Parallel, a RollingUpdate deletes a ready pod while a lower one is unready. Apply changes with rollout.sh.
  updateStrategy:
    type: OnDelete
    rollingUpdate: null  # clears the default of an existing StatefulSet
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: telegraft
  template:
    metadata:
      labels:
        app.kubernetes.io/name: telegraft
    spec:
      # Service links would add TELEGRAFT_PORT and similar variables.
      enableServiceLinks: false
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: telegraft
      containers:
        - name: telegraft
          image: telegraft:0.12.0
          args: [node, --bootstrap]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: TELEGRAFT_CLUSTER
              value: chat
            - name: TELEGRAFT_NODE_ID
              value: pod:$(POD_NAME)  # telegraft-0 is node 1
            - name: TELEGRAFT_ADVERTISE_PEER
              value: $(POD_NAME).telegraft-peers:9101
            - name: TELEGRAFT_ADVERTISE_URL
              value: https://$(POD_NAME).telegraft-peers:8101
            - name: TELEGRAFT_PEERS
              value: >-
                {"1": "telegraft-0.telegraft-peers:9101",
                "2": "telegraft-1.telegraft-peers:9101",
                "3": "telegraft-2.telegraft-peers:9101"}
            - name: TELEGRAFT_PEER_URLS
              value: >-
                {"1": "https://telegraft-0.telegraft-peers:8101",
                "2": "https://telegraft-1.telegraft-peers:8101",
                "3": "https://telegraft-2.telegraft-peers:8101"}
            - name: TELEGRAFT_PEER_CA
              value: /srv/certs/ca.pem
            - name: TELEGRAFT_PEER_CERTIFICATE
              value: /srv/certs/$(POD_NAME).pem
            - name: TELEGRAFT_HTTP_CERTIFICATE
              value: /srv/certs/$(POD_NAME).pem
            # For commands that are run in the pod.
            - name: TELEGRAFT_URL
              value: https://localhost:8101
            - name: TELEGRAFT_CA
              value: /srv/certs/ca.pem
          ports:
            - name: https
              containerPort: 8101
            - name: peer
              containerPort: 9101
          # The port opens after the node has read its log or, on an empty volume, has heard from its peers. A restart
          # would speed up neither, so this probe allows a week.
          startupProbe:
            httpGet: {path: /livez, port: https, scheme: HTTPS}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 120960
          # Independent of the other nodes, so that the loss of a majority restarts nothing.
          livenessProbe:
            httpGet: {path: /livez, port: https, scheme: HTTPS}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: https, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          lifecycle:
            # Keep serving until the service has stopped sending clients here.
            preStop:
              exec:
                command: [sleep, "5"]
          resources:
            requests:
              cpu: 500m
              memory: 512Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: data
              mountPath: /var/lib/telegraft
            - name: certs
              mountPath: /srv/certs
              readOnly: true
            - name: tmp
              mountPath: /tmp
      volumes:
        - name: certs
          secret:
            secretName: telegraft-certs
            defaultMode: 288  # 0440
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 24Gi  # ten times the quota for files, which includes a repair's safety copies, and 4Gi for messages
