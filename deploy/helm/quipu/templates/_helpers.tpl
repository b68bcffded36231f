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

{{/* Pod names end in a number, or in a hash and five characters. A long name loses the hyphen between those. */}}
{{- define "quipu.query" -}}
{{- $suffix := ternary "[0-9]+" "[a-z0-9]+-?[a-z0-9]{5}" (empty .Values.datastore.url) }}
{{- printf "max(quipu_nodes_wanted{namespace=%q,pod=~\"%s-%s\"})" .Release.Namespace .Release.Name $suffix }}
{{- end }}

{{/* Not empty if the nodes in a datastore read the Secret's cluster-secret. A running release keeps its choice. */}}
{{- define "quipu.hasOwnSecret" -}}
{{- $running := lookup "apps/v1" "Deployment" .Release.Namespace .Release.Name }}
{{- if $running }}
{{- range (first $running.spec.template.spec.containers).env }}
{{- if eq .name "QUIPU_CLUSTER_SECRET_FILE" }}true{{ end }}
{{- end }}
{{- else if not .Values.insecure }}true{{ end }}
{{- end }}
