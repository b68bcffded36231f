{{- /* Only an installation creates a cluster, so that a mistyped URL in an upgrade cannot start an empty one. */}}
{{- if and .Release.IsInstall .Values.datastore.url .Values.datastore.init (not (hasKey .Values.settings "standby-of")) }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-init
  labels: {{- include "quipu.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  template:
    # Without the nodes' labels, so that the Service does not select it.
    spec:
      {{- include "quipu.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: init
          {{- include "quipu.container" . | nindent 10 }}
          args: [cluster, init, --datastore, $(QUIPU_DATASTORE)]
          env:
            {{- include "quipu.datastoreEnv" . | nindent 12 }}
            {{- if .Values.insecure }}
            - name: QUIPU_INSECURE
              value: "true"
            {{- end }}
            {{- range $setting, $value := .Values.settings }}
            {{- if hasPrefix "etcd-" $setting }}
            - name: QUIPU_{{ $setting | upper | replace "-" "_" }}
              value: {{ quote $value }}
            {{- end }}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: data
          emptyDir: {}
        {{- include "quipu.secretVolumes" . | nindent 8 }}
{{- end }}
