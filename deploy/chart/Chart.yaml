apiVersion: v2
name: weir
description: A sharded watch cache and API proxy in front of kube-apiserver
type: application
version: 0.8.0
appVersion: 0.8.0
kubeVersion: ">=1.31.0-0"
keywords: [kube-apiserver, cache, proxy]
