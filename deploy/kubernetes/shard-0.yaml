# Rendered by deploy/render.sh from deploy/chart/templates/shards.yaml. Do not edit.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: weir-shard-0
  namespace: "weir"
  labels:
    app.kubernetes.io/name: weir
    app.kubernetes.io/component: shard
    weir.dev/shard: "0"
spec:
  maxUnavailable: 1
  # No client depends on a pod that is not ready, so it must not block the drain of a node.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: weir
      app.kubernetes.io/component: shard
      weir.dev/shard: "0"
---
# Each pod is a replica of the shard. It holds the shard's part of every mirror.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: weir-shard-0
  namespace: "weir"
  labels:
    app.kubernetes.io/name: weir
    app.kubernetes.io/component: shard
    weir.dev/shard: "0"
spec:
  replicas: 2
  serviceName: weir-shards
  # Replicas need not wait for each other: a new one copies a replica, or else reads from the apiserver.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
    # While the number of shards changes, the first replica keeps the old one for the proxies that have it.
    rollingUpdate:
      partition: 0
  # A restarted pod has a new address, which all peers must find before the next replica restarts. The cluster's DNS may
  # cache a response for 30 s, and weir resolves the name every 5 s.
  minReadySeconds: 45
  selector:
    matchLabels:
      app.kubernetes.io/name: weir
      app.kubernetes.io/component: shard
      weir.dev/shard: "0"
  template:
    metadata:
      labels:
        app.kubernetes.io/name: weir
        app.kubernetes.io/component: shard
        weir.dev/shard: "0"
    spec:
      serviceAccountName: weir-shard
      automountServiceAccountToken: true
      enableServiceLinks: false
      priorityClassName: weir
      # Connections get 10 s to end. The rest is for a busy node.
      terminationGracePeriodSeconds: 30
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          # Replicas share a node only if there are fewer usable nodes than replicas.
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: weir
              app.kubernetes.io/component: shard
              weir.dev/shard: "0"
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: weir
              app.kubernetes.io/component: shard
              weir.dev/shard: "0"
      nodeSelector:
        kubernetes.io/os: linux
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        # Makes the mounted keys readable.
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: weir
          image: "weir:0.8.0"
          imagePullPolicy: IfNotPresent
          args:
            - shard
            - --shard=0/4
            - --listen=:7443
            - --advertise=$(POD_IP):7443
            - --nodes-dns=weir-shards.weir.svc:7443
            - --shards=4
            - --peer-ca=/etc/weir/peer/ca.crt
            - --peer-cert=/etc/weir/peer/tls.crt
            - --peer-key=/etc/weir/peer/tls.key
            - --admin=:9090
            - --in-cluster
            - --discover-apiservers
          env:
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
          ports:
            - name: peer
              containerPort: 7443
            - name: admin
              containerPort: 9090
          startupProbe:
            httpGet:
              path: /livez
              port: admin
            periodSeconds: 1
            failureThreshold: 60
          # /livez does not depend on the apiserver, since a restart would only lose the mirrors.
          livenessProbe:
            httpGet:
              path: /livez
              port: admin
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 3
          readinessProbe:
            httpGet:
              path: /readyz
              port: admin
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          # weir fills memory up to its limit, so all of it is reserved. A CPU limit would delay events and heartbeats.
          resources:
            requests:
              cpu: 250m
              memory: 2Gi
            limits:
              memory: 2Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: ["ALL"]
          # Without subPath, so that renewed certificates reach the pod, where weir reloads them.
          volumeMounts:
            - name: peer
              mountPath: /etc/weir/peer
              readOnly: true
      volumes:
        - name: peer
          secret:
            secretName: "weir-shard-0-tls"
            defaultMode: 0440
