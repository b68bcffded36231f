{{/* What the pods of the nodes have in common with that of the install hook. */}}
{{- define "quipu.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
{{- with .Values.nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with .Values.serviceAccountName }}
serviceAccountName: {{ quote . }}
{{- end }}
{{- end }}

{{- define "quipu.container" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
resources: {{- toYaml .Values.resources | nindent 2 }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
volumeMounts:
  - { name: data, mountPath: /data }
  {{- range $volume, $_ := include "quipu.secrets" . | fromJson }}
  - { name: {{ $volume }}, mountPath: /etc/quipu/{{ $volume }}, readOnly: true }
  {{- end }}
{{- end }}

{{- define "quipu.datastoreEnv" -}}
- name: QUIPU_DATASTORE
  value: {{ quote .Values.datastore.url }}
{{- if .Values.datastore.hasPassword }}
- name: QUIPU_DATASTORE_PASSWORD_FILE
  value: /etc/quipu/secrets/datastore-password
{{- end }}
{{- if .Values.datastore.tlsSecretName }}
- name: QUIPU_DATASTORE_TLS
  value: /etc/quipu/datastore-tls
{{- end }}
{{- end }}

{{/* The names of the mounted Secrets, by volume. */}}
{{- define "quipu.secrets" -}}
{{- $all := dict "secrets" .Values.secretName }}
{{- with .Values.tls.secretName }}{{ $_ := set $all "tls" . }}{{ end }}
{{- with .Values.datastore.tlsSecretName }}{{ $_ := set $all "datastore-tls" . }}{{ end }}
{{- toJson $all }}
{{- end }}

{{- define "quipu.secretVolumes" -}}
# 288 is mode 0440. Quipu rejects world-readable secrets.
{{- range $volume, $secret := include "quipu.secrets" . | fromJson }}
- name: {{ $volume }}
  secret: { secretName: {{ quote $secret }}, defaultMode: 288 }
{{- end }}
{{- end }}
