{{/* Rejects values that cannot work. values.schema.json checks their names and types. */}}
{{- define "quipu.refusals" -}}
{{- $url := .Values.datastore.url }}
{{- $scaling := .Values.autoscaling }}
{{- $replicas := int .Values.replicas }}

{{- if not (regexMatch "^[a-z][a-z0-9-]{0,51}$" .Release.Name) }}
{{- fail (printf "the release name %q cannot name a Service and its pods: start with a letter, and use at most 52 letters, digits and hyphens" .Release.Name) }}
{{- end }}
{{- if not .Values.image.repository }}
{{- fail "image.repository is required: build the image from deploy/Dockerfile, push it, and set its name" }}
{{- end }}
{{- if not .Values.secretName }}
{{- fail "secretName is required: create a Secret with the keys that values.yaml lists, and set its name" }}
{{- end }}
{{- /* In an upgrade, the nodes decide: a cluster keeps its transport until quipu cluster upgrade --finish. */}}
{{- if and .Release.IsInstall (not .Values.tls.secretName) (not .Values.insecure) }}
{{- fail "tls.secretName is required, or anyone on the network can read tokens and data: set it, or accept the risk with insecure=true" }}
{{- end }}

{{- if $url }}
{{- if not (regexMatch "^(postgres|postgresql|etcd|zookeeper)://." $url) }}
{{- fail "datastore.url is not the URL of a datastore: expected postgres://user@host/database, etcd://host:2379 or zookeeper://host:2181" }}
{{- end }}
{{- if regexMatch "^[a-z]+://[^:@/]*:.*@|[?&]password=" $url }}
{{- fail "datastore.url contains a password: move it to the key datastore-password of the Secret" }}
{{- end }}
{{- if and (regexMatch "^(etcd|zookeeper):" $url) (ne (contains "@" $url) .Values.datastore.hasPassword) }}
{{- fail "a login to etcd or ZooKeeper needs both a user in datastore.url and datastore.hasPassword: set both or neither" }}
{{- end }}
{{- if hasKey .Values.settings "engine" }}
{{- fail "settings.engine does not work with datastore.url, because the datastore stores the log: remove one of them" }}
{{- end }}
{{- else }}
{{- if lt $replicas 3 }}
{{- fail (printf "replicas is %d, but built-in replication needs at least 3: raise it, or set datastore.url" $replicas) }}
{{- end }}
{{- if eq $scaling.mode "cpu" }}
{{- fail "autoscaling.mode cpu needs datastore.url, because it stops pods without draining them: use keda or external" }}
{{- end }}
{{- if .Values.datastore.tlsSecretName }}
{{- fail "datastore.tlsSecretName needs datastore.url: set both or neither" }}
{{- end }}
{{- end }}

{{- /* Helm would delete the running nodes, and start an empty cluster under the same name. */}}
{{- if lookup "apps/v1" (ternary "Deployment" "StatefulSet" (empty $url)) .Release.Namespace .Release.Name }}
{{- fail "this release cannot switch between built-in replication and a datastore: restore datastore.url, or install a second release and move the data there with a backup" }}
{{- end }}

{{- if and (has $scaling.mode (list "cpu" "keda")) (lt (int $scaling.maxReplicas) $replicas) }}
{{- fail (printf "autoscaling.maxReplicas is %d, which is less than replicas (%d): raise it" (int $scaling.maxReplicas) $replicas) }}
{{- end }}
{{- if and (eq $scaling.mode "cpu") (not (dig "requests" "cpu" "" .Values.resources)) }}
{{- fail "autoscaling.mode cpu needs resources.requests.cpu, which Kubernetes uses to measure usage" }}
{{- end }}
{{- if and (eq $scaling.mode "keda") (not $scaling.prometheusUrl) }}
{{- fail "autoscaling.mode keda needs autoscaling.prometheusUrl: the address of the Prometheus that scrapes the pods" }}
{{- end }}

{{- $secrets := list "admin-secret" "cluster-secret" "datastore-password" "webhook-secret" }}
{{- $fixed := list "data" "bind" "resp-port" "http-port" "cluster-port" "peer-port" "peer-bind" "name" "advertise" "join" "cluster-peers" }}
{{- $elsewhere := dict "datastore" "datastore.url" "datastore-tls" "datastore.tlsSecretName" "tls" "tls.secretName" "insecure" "insecure" "init" "datastore.init" "admin-secret-file" "secretName" "datastore-password-file" "secretName" }}
{{- if not $url }}{{ $_ := set $elsewhere "cluster-secret-file" "secretName" }}{{ end }}
{{- range $name, $value := .Values.settings }}
{{- if has $name $secrets }}
{{- fail (printf "settings.%s would expose a secret in the pod's spec: put it into the Secret, whose keys are files in /etc/quipu/secrets" $name) }}
{{- else if has $name $fixed }}
{{- fail (printf "settings.%s is set by the chart: remove it" $name) }}
{{- else if hasKey $elsewhere $name }}
{{- fail (printf "settings.%s is set by the chart: use %s" $name (get $elsewhere $name)) }}
{{- else if and (eq $name "require-client-certificates") (ne (toString $value) "false") }}
{{- fail "settings.require-client-certificates would lock out the probes of Kubernetes, which have no certificate: remove it" }}
{{- else if and (eq $name "tls-optional") (ne (toString $value) "false") (not $.Values.tls.secretName) }}
{{- fail "settings.tls-optional needs tls.secretName: set both or neither" }}
{{- end }}
{{- end }}
{{- end }}
