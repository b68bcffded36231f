{{- $scaling := .Values.autoscaling }}
{{- if eq $scaling.mode "cpu" }}
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "quipu.labels" . | nindent 4 }}
spec:
  scaleTargetRef: { apiVersion: apps/v1, kind: Deployment, name: {{ .Release.Name }} }
  minReplicas: {{ .Values.replicas }}
  maxReplicas: {{ $scaling.maxReplicas }}
  metrics:
    - type: Resource
      resource:
        name: cpu
        target: { type: Utilization, averageUtilization: {{ $scaling.cpuPercent }} }
  behavior:
    # One pod at a time, so that a shard does not lose both of its replicas at once.
    scaleDown:
      policies: [{ type: Pods, value: 1, periodSeconds: 120 }]
{{- else if eq $scaling.mode "keda" }}
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "quipu.labels" . | nindent 4 }}
spec:
  scaleTargetRef: { apiVersion: apps/v1, kind: {{ include "quipu.kind" . }}, name: {{ .Release.Name }} }
  minReplicaCount: {{ .Values.replicas }}
  maxReplicaCount: {{ $scaling.maxReplicas }}
  pollingInterval: 30
  advanced:
    horizontalPodAutoscalerConfig:
      behavior:
        # One node at a time, because each must copy its shards.
        scaleUp:
          policies: [{ type: Pods, value: 1, periodSeconds: 120 }]
        {{- if .Values.datastore.url }}
        scaleDown:
          policies: [{ type: Pods, value: 1, periodSeconds: 120 }]
        {{- else }}
        # Kubernetes would stop a node before its shards have moved.
        scaleDown: { selectPolicy: Disabled }
        {{- end }}
  triggers:
    # The number of pods equals the value of the metric. It doesn't change while the metric is missing.
    - type: prometheus
      metricType: AverageValue
      metadata:
        serverAddress: {{ quote $scaling.prometheusUrl }}
        query: {{ $scaling.query | default (include "quipu.query" .) | quote }}
        threshold: "1"
        # KEDA would read an empty result as 0.
        ignoreNullValues: "false"
{{- end }}
