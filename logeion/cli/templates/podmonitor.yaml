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
        # Each pod gives the same metrics here, and asks all others for them. These pods are enough for an outage.
        - {action: keep, regex: "$name-[1-$cluster_targets]", sourceLabels: [__meta_kubernetes_pod_name]}
        - {action: replace, targetLabel: job, replacement: logeion-cluster/$namespace/$name}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
