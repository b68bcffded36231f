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
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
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
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ quote . }}
        {{- end }}
      {{- end }}
      containers:
        - name: quipu
          image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          ports:
            - { name: redis, containerPort: 7379 }
            - { name: http, containerPort: 7380 }
            - { name: peers, containerPort: 7381 }
            - { name: redis-cluster, containerPort: 7382 }
          env:
            - name: QUIPU_ADMIN_SECRET_FILE
              value: /etc/quipu/secrets/admin-secret
            {{- if $datastore.url }}
            - name: QUIPU_DATASTORE
              value: {{ quote $datastore.url }}
            {{- if $datastore.hasPassword }}
            - name: QUIPU_DATASTORE_PASSWORD_FILE
              value: /etc/quipu/secrets/datastore-password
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
            {{- if $datastore.tlsSecretName }}
            - name: QUIPU_DATASTORE_TLS
              value: /etc/quipu/datastore-tls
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
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          {{- $mounted := dict "secrets" .Values.secretName "tls" .Values.tls.secretName "datastore-tls" $datastore.tlsSecretName }}
          volumeMounts:
            - { name: data, mountPath: /data }
            {{- range $volume, $secret := $mounted }}
            {{- if $secret }}
            - { name: {{ $volume }}, mountPath: /etc/quipu/{{ $volume }}, readOnly: true }
            {{- end }}
            {{- end }}
      volumes:
        {{- if $datastore.url }}
        # Only a cache.
        - name: data
          emptyDir: {}
        {{- end }}
        {{- range $volume, $secret := $mounted }}
        {{- if $secret }}
        # 288 is mode 0440. Quipu rejects world-readable secrets.
        - name: {{ $volume }}
          secret: { secretName: {{ quote $secret }}, defaultMode: 288 }
        {{- end }}
        {{- end }}
