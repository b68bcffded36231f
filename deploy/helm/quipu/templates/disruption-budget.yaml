# One pod at a time: built-in replication keeps its majority, and a datastore keeps a loaded copy of each shard.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "quipu.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "quipu.selector" . | nindent 6 }}
