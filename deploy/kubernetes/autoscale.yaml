# Kubernetes starts as many nodes as the cluster wants (docs/operate/autoscaling.md). Needs KEDA and Prometheus. First, once:
#   kubectl exec quipu-0 -- quipu cluster autoscale --min 3 --max 9
# It only adds nodes: Kubernetes would stop a node before its shards are elsewhere. provider.sh in this folder does both.
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: quipu
  labels: { app: quipu }
spec:
  scaleTargetRef: { apiVersion: apps/v1, kind: StatefulSet, name: quipu }
  minReplicaCount: 3
  maxReplicaCount: 9
  pollingInterval: 30
  # If Prometheus does not answer, the number of pods stays as it is.
  advanced:
    horizontalPodAutoscalerConfig:
      behavior:
        scaleUp:
          # Add one node at a time, because each has to copy its shards.
          policies: [{ type: Pods, value: 1, periodSeconds: 120 }]
        scaleDown: { selectPolicy: Disabled }
  triggers:
    - type: prometheus
      # The number of pods equals the value of the metric.
      metricType: AverageValue
      metadata:
        serverAddress: http://prometheus.monitoring:9090
        query: max(quipu_nodes_wanted{job="quipu"})
        threshold: "1"
