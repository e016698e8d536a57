# A group's Lease in the format of version 0.1.0, whose members have crashed during a hand-over.
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  name: site-operator
  annotations:
    weir.dev/slots: '{"version":1,"generation":14,"members":{"web-0-5e1f09c3":{"slots":"0-127,140"},"web-1-b27a44d0":{"slots":"200-255","leaving":true},"web-2-0c9d7e15":{"slots":""}}}'
    heartbeat.weir.dev/web-0-5e1f09c3: "96"
    heartbeat.weir.dev/web-1-b27a44d0: "30"
    heartbeat.weir.dev/web-2-0c9d7e15: "1"
spec: {}
