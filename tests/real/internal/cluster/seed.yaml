apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: gauges.metering.weir.test}
spec:
  group: metering.weir.test
  scope: Namespaced
  names: {plural: gauges, singular: gauge, kind: Gauge, listKind: GaugeList}
  versions:
  - name: v1
    served: true
    storage: true
    selectableFields: [{jsonPath: .spec.color}]
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            properties:
              color: {type: string}
              level: {type: integer}
              unit: {type: string, default: liter}
              more: {type: object, x-kubernetes-preserve-unknown-fields: true}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: depots.metering.weir.test}
spec:
  group: metering.weir.test
  scope: Cluster
  names: {plural: depots, singular: depot, kind: Depot, listKind: DepotList}
  versions:
  - name: v1
    served: true
    storage: true
    schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: suite-reader}
rules:
- {apiGroups: ["*"], resources: ["*"], verbs: [get, list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: suite-readers}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: suite-reader}
subjects: [{apiGroup: rbac.authorization.k8s.io, kind: Group, name: readers}]
---
apiVersion: v1
kind: Namespace
metadata: {name: lock, labels: {reach: upper}}
---
apiVersion: v1
kind: Namespace
metadata: {name: lock-a, labels: {reach: lower}}
---
apiVersion: v1
kind: Namespace
metadata: {name: dry, labels: {reach: none}}
---
apiVersion: v1
kind: Node
metadata: {name: gate-1, labels: {bank: left}}
---
apiVersion: v1
kind: Node
metadata: {name: gate-2, labels: {bank: right}}
spec: {unschedulable: true}
---
apiVersion: v1
kind: Pod
metadata: {name: pump, namespace: lock, labels: {app: pump, tier: water}}
spec: {nodeName: gate-1, containers: [{name: main, image: "weir.test/pump:1"}]}
---
apiVersion: v1
kind: Pod
metadata: {name: pump-1, namespace: lock, labels: {app: pump, tier: water}}
spec: {nodeName: gate-2, containers: [{name: main, image: "weir.test/pump:1"}]}
---
apiVersion: v1
kind: Pod
metadata: {name: pump.2, namespace: lock, labels: {app: pump, tier: spare}}
spec: {restartPolicy: Never, containers: [{name: main, image: "weir.test/pump:2"}]}
---
apiVersion: v1
kind: Pod
metadata: {name: lamp, namespace: lock-a, labels: {app: lamp}}
spec: {nodeName: gate-1, containers: [{name: main, image: "weir.test/lamp:1"}]}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: levels, namespace: lock, labels: {app: pump}}
data: {low: "1.20", high: "3.75", note: "a<b> & c"}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: names, namespace: lock, labels: {app: lamp}}
data: {de: "Schleuse Süd", ja: "水門", separator: "\u2028 and \u2029"}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: empty, namespace: lock-a}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: blob, namespace: lock-a, labels: {app: lamp}}
immutable: true
binaryData: {raw: "/wABAv4="}
---
apiVersion: v1
kind: Secret
metadata: {name: key, namespace: lock, labels: {app: pump}}
type: Opaque
stringData: {pin: "0000"}
---
apiVersion: v1
kind: Secret
metadata: {name: login, namespace: lock-a}
type: kubernetes.io/basic-auth
stringData: {username: keeper, password: open}
---
apiVersion: v1
kind: Service
metadata: {name: pump, namespace: lock, labels: {app: pump}}
spec: {selector: {app: pump}, ports: [{port: 80}]}
---
apiVersion: v1
kind: Service
metadata: {name: bare, namespace: lock-a}
spec: {clusterIP: None, selector: {app: lamp}, ports: [{port: 7}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: pump, namespace: lock, labels: {app: pump}}
spec:
  replicas: 2
  selector: {matchLabels: {app: pump}}
  template:
    metadata: {labels: {app: pump}}
    spec: {containers: [{name: main, image: "weir.test/pump:1"}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: lamp, namespace: lock-a, labels: {app: lamp}}
spec:
  replicas: 0
  selector: {matchLabels: {app: lamp}}
  template:
    metadata: {labels: {app: lamp}}
    spec: {containers: [{name: main, image: "weir.test/lamp:1"}]}
---
apiVersion: metering.weir.test/v1
kind: Gauge
metadata: {name: north, namespace: lock, labels: {app: pump}}
spec: {color: red, level: 12, more: {z: 1, a: {b: [1, 2.5, null]}}}
---
apiVersion: metering.weir.test/v1
kind: Gauge
metadata: {name: south, namespace: lock, labels: {app: lamp}}
spec: {color: blue, level: 0, more: {text: "x<y> & z"}}
---
apiVersion: metering.weir.test/v1
kind: Gauge
metadata: {name: north, namespace: lock-a}
spec: {color: red}
---
apiVersion: metering.weir.test/v1
kind: Depot
metadata: {name: east, labels: {bank: right}}
spec: {big: 9007199254740993, ratio: 0.1}
---
apiVersion: metering.weir.test/v1
kind: Depot
metadata: {name: west, labels: {bank: left}}
spec: {big: -1}
