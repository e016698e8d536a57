# Rendered by deploy/render.sh from deploy/chart/templates/deployment.yaml. Do not edit.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: weir-proxy
  namespace: "weir"
  labels:
    app.kubernetes.io/name: weir
    app.kubernetes.io/component: proxy
spec:
  maxUnavailable: 1
  # No client depends on a pod that is not ready, so it must not block the drain of a node.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: weir
      app.kubernetes.io/component: proxy
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: weir-proxy
  namespace: "weir"
  labels:
    app.kubernetes.io/name: weir
    app.kubernetes.io/component: proxy
spec:
  replicas: 2
  # A new pod is ready before an old one stops. It may share a node with an old one, so the update needs no spare node.
  strategy:
    type: RollingUpdate
    rollingUpdate:
      maxUnavailable: 0
      maxSurge: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: weir
      app.kubernetes.io/component: proxy
  template:
    metadata:
      labels:
        app.kubernetes.io/name: weir
        app.kubernetes.io/component: proxy
      annotations:
        kubectl.kubernetes.io/default-container: weir
    spec:
      serviceAccountName: weir-proxy
      automountServiceAccountToken: true
      enableServiceLinks: false
      priorityClassName: weir
      # --shutdown-delay-duration, --drain, and time for the last connections to end.
      terminationGracePeriodSeconds: 70
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: weir
              app.kubernetes.io/component: proxy
          # The pods that a rollout is about to remove do not count.
          matchLabelKeys: ["pod-template-hash"]
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: weir
              app.kubernetes.io/component: proxy
          # The pods that a rollout is about to remove do not count.
          matchLabelKeys: ["pod-template-hash"]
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
      initContainers:
        # A sidecar: the kubelet starts it before weir, and stops it after weir's last event.
        - name: audit
          restartPolicy: Always
          image: "weir:0.8.0"
          imagePullPolicy: IfNotPresent
          args: [audit-pipe, /dev/shm/weir/audit]
          # weir starts after this hook, so it finds the pipe.
          lifecycle:
            postStart:
              exec:
                command: [weir, audit-pipe, --create-only, /dev/shm/weir/audit]
          # Most of the memory is for the runtime, while it starts the hook.
          resources:
            requests:
              cpu: 10m
              memory: 64Mi
            limits:
              memory: 64Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: ["ALL"]
      containers:
        - name: weir
          image: "weir:0.8.0"
          imagePullPolicy: IfNotPresent
          args:
            - proxy
            - --listen=:6443
            - --tls-cert-file=/etc/weir/serving/tls.crt
            - --tls-private-key-file=/etc/weir/serving/tls.key
            - --drain=30s
            - --siblings=weir-siblings.weir.svc:9090
            - --shutdown-delay-duration=15s
            - --nodes-dns=weir-shards.weir.svc:7443
            - --shards=4
            - --peer-ca=/etc/weir/peer/ca.crt
            - --peer-cert=/etc/weir/peer/tls.crt
            - --peer-key=/etc/weir/peer/tls.key
            - --audit-log-path=/dev/shm/weir/audit
            - --audit=
            - --admin=:9090
            - --in-cluster
            - --discover-apiservers
          env:
            # With the value chart, weir's remedies name the chart's values.
            - name: WEIR_INSTALLED_FROM
              value: manifests
          ports:
            - name: https
              containerPort: 6443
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
              path: /readyz?serving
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
            - name: serving
              mountPath: /etc/weir/serving
              readOnly: true
      volumes:
        - name: peer
          secret:
            secretName: "weir-proxy-tls"
            defaultMode: 0440
        - name: serving
          secret:
            secretName: "weir-serving-tls"
            defaultMode: 0440
