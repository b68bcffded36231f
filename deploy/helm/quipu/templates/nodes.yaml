{{- include "quipu.refusals" . }}
{{- $name := .Release.Name }}
{{- $datastore := .Values.datastore }}
{{- $scheme := ternary "HTTP" "HTTPS" (empty .Values.tls.secretName) -}}
apiVersion: apps/v1
kind: {{ include "quipu.kind" . }}
metadata:
  name: {{ $name }}
  labels: {{- include "quipu.labels" . | nindent 4 }}
spec:
  replicas: {{ include "quipu.replicas" . }}
  {{- if $datastore.url }}
  strategy:
    rollingUpdate: { maxSurge: 1, maxUnavailable: 0 }
  # Time for a new pod to load its share of the shards before the next old one stops.
  minReadySeconds: 30
  {{- else }}
  serviceName: {{ $name }}-nodes
  # A new cluster needs all of its nodes to start. Updates still replace one node at a time.
  podManagementPolicy: Parallel
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ .Values.storage.size }} }
  {{- end }}
  selector:
    matchLabels: {{- include "quipu.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "quipu.selector" . | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "quipu.pod" . | nindent 6 }}
      terminationGracePeriodSeconds: 60
      {{- if $datastore.url }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "quipu.selector" . | nindent 14 }}
      {{- else }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "quipu.selector" . | nindent 20 }}
      {{- end }}
      containers:
        - name: quipu
          {{- include "quipu.container" . | nindent 10 }}
          ports:
            - { name: redis, containerPort: 7379 }
            - { name: http, containerPort: 7380 }
            - { name: peers, containerPort: 7381 }
            - { name: redis-cluster, containerPort: 7382 }
          env:
            - name: QUIPU_ADMIN_SECRET_FILE
              value: /etc/quipu/secrets/admin-secret
            {{- if $datastore.url }}
            {{- include "quipu.datastoreEnv" . | nindent 12 }}
            {{- if and (include "quipu.hasOwnSecret" .) (not (hasKey .Values.settings "cluster-secret-file")) }}
            - name: QUIPU_CLUSTER_SECRET_FILE
              value: /etc/quipu/secrets/cluster-secret
            {{- end }}
            {{- else }}
            - name: QUIPU_CLUSTER_SECRET_FILE
              value: /etc/quipu/secrets/cluster-secret
            - name: QUIPU_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - name: QUIPU_ADVERTISE
              value: $(QUIPU_NAME).{{ $name }}-nodes:7381
            # The first three pods create the cluster and the others join it, so scaling doesn't restart any pod.
            - name: QUIPU_CLUSTER_PEERS
              value: {{ range until 3 }}{{ if . }},{{ end }}{{ $name }}-{{ . }}={{ $name }}-{{ . }}.{{ $name }}-nodes:7381{{ end }}
            - name: QUIPU_JOIN
              value: {{ range until 3 }}{{ if . }},{{ end }}{{ $name }}-{{ . }}.{{ $name }}-nodes:7381{{ end }}
            {{- end }}
            {{- if .Values.tls.secretName }}
            - name: QUIPU_TLS
              value: /etc/quipu/tls
            {{- end }}
            {{- if .Values.insecure }}
            - name: QUIPU_INSECURE
              value: "true"
            {{- end }}
            {{- range $setting, $value := .Values.settings }}
            - name: QUIPU_{{ $setting | upper | replace "-" "_" }}
              value: {{ join "," $value | quote }}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          # /healthz succeeds even while a node loads its shards or waits for its datastore.
          livenessProbe:
            httpGet: { path: /healthz, port: http, scheme: {{ $scheme }} }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: http, scheme: {{ $scheme }} }
            periodSeconds: 2
            timeoutSeconds: 5
      volumes:
        {{- if $datastore.url }}
        # Only a cache.
        - name: data
          emptyDir: {}
        {{- end }}
        {{- include "quipu.secretVolumes" . | nindent 8 }}
