apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "quipu.labels" . | nindent 4 }}
spec:
  selector: {{- include "quipu.selector" . | nindent 4 }}
  ports:
    - { name: redis, port: 7379 }
    - { name: http, port: 7380 }
    - { name: redis-cluster, port: 7382 }
{{- if not .Values.datastore.url }}
---
# Gives each node its own host name.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-nodes
  labels: {{- include "quipu.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # The nodes must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {{- include "quipu.selector" . | nindent 4 }}
  ports:
    - { name: peers, port: 7381 }
{{- end }}
