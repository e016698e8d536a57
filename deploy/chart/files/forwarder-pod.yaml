# The forwarder as a static pod, for a kubelet. weir-node.sh fills in the addresses and the image.
# Its port is not that of the chart's DaemonSet, so a node can have both.
apiVersion: v1
kind: Pod
metadata:
  name: weir-kubelet-forwarder
  namespace: kube-system
  labels:
    k8s-app: weir-kubelet-forwarder
spec:
  hostNetwork: true
  dnsPolicy: Default
  priorityClassName: system-node-critical
  # A kubelet does not look up the class of a static pod.
  priority: 2000001000
  # A stopping HAProxy refuses new connections while it waits for the watches to end.
  terminationGracePeriodSeconds: 1
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    seccompProfile:
      type: RuntimeDefault
  containers:
    - name: haproxy
      image: docker.io/library/haproxy:3.4
      imagePullPolicy: IfNotPresent
      command: [haproxy, -db, -f, /etc/weir-forwarder/haproxy.cfg]
      env:
        - {name: LISTEN, value: "127.0.0.1:7444"}
        - {name: WEIR, value: "WEIR_ADDRESS"}
        - {name: WEIR_CA, value: /etc/weir-forwarder/weir-ca.crt}
        - {name: APISERVER, value: "APISERVER_ADDRESS"}
        - {name: CLIENTS, value: certificates}
      resources:
        requests:
          cpu: 10m
          memory: 64Mi
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop: ["ALL"]
      volumeMounts:
        - name: config
          mountPath: /etc/weir-forwarder
          readOnly: true
  volumes:
    - name: config
      hostPath:
        path: /etc/kubernetes/weir-forwarder
        type: Directory
