# After any change in this folder: kubectl apply -k FOLDER
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
# The namespace is also part of the host names in the other files.
namespace: "$namespace"
resources: [logeion.yaml]

# The name gets a hash of the content, so a change of node.toml starts a rolling update.
configMapGenerator:
  - name: "$name"
    files: [node.toml]

# The name stays the same: running nodes read renewed certificates by themselves.
secretGenerator:
  - name: "$name"
    options: {disableNameSuffixHash: true}
    files:
