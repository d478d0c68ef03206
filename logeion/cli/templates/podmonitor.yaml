# For the Prometheus Operator: add this file to the resources in kustomization.yaml.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: "$name"
  labels: $labels
spec:
  selector:
    matchLabels: $labels
  podMetricsEndpoints:
    - path: /metrics
$connection
      relabelings:
        # The alerts expect a job that begins with "logeion". A pod keeps its name, but not its address.
        - {action: replace, targetLabel: job, replacement: logeion/$namespace/$name}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
    - path: /metrics/cluster
$connection
      relabelings:
        # Dashboards must get the cluster's metrics only once.
        - {action: keep, regex: $name-1, sourceLabels: [__meta_kubernetes_pod_name]}
        - {action: replace, targetLabel: job, replacement: logeion-cluster/$namespace/$name}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
