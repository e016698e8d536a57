# A cluster that Argo CD, Flux or `helm template` keeps in step with Git. Every render gives the same objects, and no Secret.
# It needs cert-manager. docs/guides/gitops.md installs these values, and then adds the forwarder.

image:
  repository: registry.example.com/weir
  tag: local

certificates:
  source: certManager

routing:
  # Unlike `auto`, this fails where other values would turn routing off.
  enabled: true

# Most informers begin with a list, which a mirror serves only if it has loaded. Name the encoding that your clients ask for.
preload:
  - pods:protobuf
