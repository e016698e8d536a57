// The made-up objects of a cluster with Cilium. Each kind is numbered from 0.

package cilium

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
)

type object = map[string]any

const (
	// teams is the number of namespaces over which the objects are spread.
	teams = 50
	// firstIdentity lies above the identities that Cilium reserves.
	firstIdentity = 1000
	// backendsPerService is the number of endpoints in an EndpointSlice.
	backendsPerService = 3

	v2 = "/apis/" + Group + "/v2"
)

// NodeName returns the name of node n.
func NodeName(n int) string { return fmt.Sprint("node", n) }

// NodeIP returns the address of node n. Nothing connects to it.
func NodeIP(n int) string { return fmt.Sprintf("198.18.%d.%d", n/250, 1+n%250) }

// PodIP returns the address of endpoint n. Nothing connects to it.
func PodIP(n int) string { return fmt.Sprintf("10.%d.%d.%d", 128+n/(250*256), n/250%256, 1+n%250) }

// Team returns the namespace of object n of any kind.
func Team(n int) string { return fmt.Sprint("team", n%teams) }

// IdentityID returns the number by which Cilium knows identity n.
func IdentityID(n int) int { return firstIdentity + n }

// Backends returns the addresses in a Service's EndpointSlice after ChangeSlice with this turn. Fill uses turn 0.
func Backends(service, turn int) []string {
	var addresses []string
	for k := range backendsPerService {
		addresses = append(addresses, PodIP(backendsPerService*service+k+turn))
	}
	return addresses
}

// NodeOf returns the node of endpoint n.
func (s Shape) NodeOf(n int) int { return n % max(s.Nodes, 1) }

// IdentityOf returns the identity of endpoint n.
func (s Shape) IdentityOf(n int) int { return n % max(s.Identities, 1) }

// Object is an object with the path of its collection.
type Object struct {
	Collection string
	Name       string
	Body       map[string]any
}

// Path returns the object's own path.
func (o Object) Path() string { return o.Collection + "/" + o.Name }

func newObject(collection, name string, labels map[string]string, body object) Object {
	body["metadata"] = object{"name": name, "labels": labels}
	return Object{collection, name, body}
}

func custom(collection, kind, name string, body object) Object {
	body["apiVersion"], body["kind"] = Group+"/v2", kind
	return newObject(collection, name, nil, body)
}

func inTeam(root string, n int, plural string) string {
	return root + "/namespaces/" + Team(n) + "/" + plural
}

func team(n int) Object { return newObject("/api/v1/namespaces", Team(n), nil, object{}) }

func node(n int) Object {
	addresses := []object{{"type": "InternalIP", "address": NodeIP(n)}}
	return newObject("/api/v1/nodes", NodeName(n), nil, object{"status": object{"addresses": addresses}})
}

// CiliumNode returns the CiliumNode of node n.
func CiliumNode(n int) Object {
	subnet := fmt.Sprintf("10.%d.%d.", 64+n/256, n%256)
	return custom(v2+"/ciliumnodes", "CiliumNode", NodeName(n), object{"spec": object{
		"addresses": []object{{"type": "InternalIP", "ip": NodeIP(n)}, {"type": "CiliumInternalIP", "ip": subnet + "1"}},
		"ipam":      object{"podCIDRs": []string{subnet + "0/24"}},
	}})
}

func securityLabels(identity int) map[string]string {
	labels := map[string]string{
		"k8s:io.kubernetes.pod.namespace":                                Team(identity),
		"k8s:io.cilium.k8s.policy.cluster":                               "default",
		"k8s:io.cilium.k8s.policy.serviceaccount":                        "default",
		"k8s:io.cilium.k8s.namespace.labels.kubernetes.io/metadata.name": Team(identity),
	}
	for _, key := range []string{"name", "instance", "component", "part-of"} {
		labels["k8s:app.kubernetes.io/"+key] = fmt.Sprintf("app%d-%s", identity, key)
	}
	return labels
}

// IdentityLabels returns the labels of identity n as sorted KEY=VALUE pairs.
func IdentityLabels(n int) []string {
	labels := securityLabels(n)
	var pairs []string
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		pairs = append(pairs, key+"="+labels[key])
	}
	return pairs
}

// Identity returns CiliumIdentity n.
func Identity(n int) Object {
	return custom(v2+"/ciliumidentities", "CiliumIdentity", fmt.Sprint(IdentityID(n)), object{"security-labels": securityLabels(n)})
}

func (s Shape) networking(n int) object {
	return object{"addressing": []object{{"ipv4": PodIP(n)}}, "node": NodeIP(s.NodeOf(n))}
}

// Endpoint returns CiliumEndpoint n.
func (s Shape) Endpoint(n int) Object {
	name := fmt.Sprint("pod", n)
	container := fmt.Sprintf("%x", sha256.Sum256([]byte(name)))
	return custom(inTeam(v2, n, "ciliumendpoints"), "CiliumEndpoint", name, object{"status": object{
		"id": n, "state": "ready", "encryption": object{}, "networking": s.networking(n), "service-account": "default",
		"identity": object{"id": IdentityID(s.IdentityOf(n)), "labels": IdentityLabels(s.IdentityOf(n))},
		"external-identifiers": object{
			"cni-attachment-id": container + ":eth0", "container-id": container,
			"k8s-namespace": Team(n), "k8s-pod-name": name, "pod-name": Team(n) + "/" + name,
		},
	}})
}

// CiliumEndpointSlice returns a slice that has only endpoint n.
func (s Shape) CiliumEndpointSlice(n int) Object {
	member := object{"name": fmt.Sprint("pod", n), "id": IdentityID(s.IdentityOf(n)), "networking": s.networking(n), "encryption": object{}}
	return newObject(v2+"alpha1/ciliumendpointslices", fmt.Sprint("slice", n), nil, object{
		"apiVersion": Group + "/v2alpha1", "kind": "CiliumEndpointSlice", "namespace": Team(n), "endpoints": []object{member},
	})
}

// Service returns Service n.
func Service(n int) Object {
	ports := []object{{"name": "http", "port": 80}}
	return newObject(inTeam("/api/v1", n, "services"), fmt.Sprint("service", n), nil, object{"spec": object{"ports": ports}})
}

// Slice returns the EndpointSlice of a Service, with the Backends of a turn.
func (s Shape) Slice(service, turn int) Object {
	var endpoints []object
	for k, address := range Backends(service, turn) {
		nodeName := NodeName(s.NodeOf(backendsPerService*service + k + turn))
		endpoints = append(endpoints, object{"addresses": []string{address}, "conditions": object{"ready": true}, "nodeName": nodeName})
	}
	name := Service(service).Name
	return newObject(inTeam("/apis/discovery.k8s.io/v1", service, "endpointslices"), name, map[string]string{"kubernetes.io/service-name": name},
		object{"addressType": "IPv4", "ports": []object{{"name": "http", "port": 8080}}, "endpoints": endpoints})
}

func app(n int) object {
	return object{"matchLabels": object{"app.kubernetes.io/name": fmt.Sprintf("app%d-name", n)}}
}

func ingressTo(n, port int) object {
	ports := []object{{"ports": []object{{"port": fmt.Sprint(port), "protocol": "TCP"}}}}
	return object{"spec": object{"endpointSelector": app(n), "ingress": []object{{"fromEndpoints": []object{{}}, "toPorts": ports}}}}
}

// CiliumPolicy returns CiliumNetworkPolicy n, which opens one port.
func CiliumPolicy(n, port int) Object {
	return custom(inTeam(v2, n, "ciliumnetworkpolicies"), "CiliumNetworkPolicy", fmt.Sprint("policy", n), ingressTo(n, port))
}

// ClusterwidePolicy returns CiliumClusterwideNetworkPolicy n, which opens one port.
func ClusterwidePolicy(n, port int) Object {
	return custom(v2+"/ciliumclusterwidenetworkpolicies", "CiliumClusterwideNetworkPolicy", fmt.Sprint("policy", n), ingressTo(n, port))
}

// NetworkPolicy returns NetworkPolicy n, which opens one port.
func NetworkPolicy(n, port int) Object {
	spec := object{"podSelector": app(n), "ingress": []object{{"ports": []object{{"port": port}}}}}
	return newObject(inTeam("/apis/networking.k8s.io/v1", n, "networkpolicies"), fmt.Sprint("policy", n), nil, object{"spec": spec})
}
