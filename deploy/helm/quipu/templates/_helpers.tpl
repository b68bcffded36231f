{{- define "quipu.selector" -}}
app.kubernetes.io/name: quipu
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "quipu.labels" -}}
{{ include "quipu.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{- define "quipu.kind" -}}
{{ if .Values.datastore.url }}Deployment{{ else }}StatefulSet{{ end }}
{{- end }}

{{/*
With an autoscaler, an upgrade keeps the current number of pods. Leaving the field out would not do: Kubernetes would
set it to 1, both in a new cluster and in one that has just turned autoscaling on.
*/}}
{{- define "quipu.replicas" -}}
{{- $running := dict }}
{{- if ne .Values.autoscaling.mode "none" }}
{{- $running = lookup "apps/v1" (include "quipu.kind" .) .Release.Namespace .Release.Name }}
{{- end }}
{{- dig "spec" "replicas" .Values.replicas $running | int }}
{{- end }}
