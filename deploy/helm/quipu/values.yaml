# To install the chart, see docs/operate/deploy.md.

image:
  # Required. Build the image from deploy/Dockerfile, push it, and name it here.
  repository: ""
  # Defaults to the chart's version.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

# Required. An existing Secret, which the pods mount at /etc/quipu/secrets. Its keys:
#   admin-secret         the admin token
#   cluster-secret       the secret that the nodes share. Not used in a datastore with `insecure`, or in a release that
#                        began without it, unless settings.cluster-secret-file is /etc/quipu/secrets/cluster-secret
#   datastore-password   in a datastore: the password of the user in the URL
secretName: ""

# The number of pods. With autoscaling, the cluster starts with this many, and cpu and keda never go below it.
# Built-in replication needs at least 3.
replicas: 3

datastore:
  # Without a URL, the cluster uses built-in replication, and runs as a StatefulSet with a volume for each pod.
  # With one, it runs as a Deployment without volumes. Leave the password out:
  #   postgres://quipu@db.example.com/shop?sslmode=verify-full
  url: ""
  # Set this to false if the datastore needs no password.
  hasPassword: true
  # Whether `helm install` creates a cluster if the datastore has none. Set it to false if you will restore a backup
  # there. With Argo CD, which runs the hook at every sync, set it to false after the first one.
  init: true
  # An existing Secret with the datastore's ca.crt, and with tls.crt and tls.key if it asks for a client certificate.
  tlsSecretName: ""

# Each pod's volume, with built-in replication. Kubernetes does not let you change these values later.
storage:
  size: 10Gi
  # Defaults to the default StorageClass.
  className: ""

tls:
  # Required unless `insecure` is set. An existing Secret with tls.crt, tls.key and ca.crt, as created by cert-manager, for
  # clients and between nodes. The certificate needs the names under which clients reach the Service.
  secretName: ""

# Allows pods, etcd and ZooKeeper without TLS, and a cluster secret stored in the datastore. Anyone on the network can
# read tokens and data.
insecure: false

# An existing ServiceAccount, such as one with access to the archive's bucket. Defaults to that of the namespace.
serviceAccountName: ""

autoscaling:
  # What sets the number of pods (docs/operate/autoscaling.md):
  #   none       the value `replicas`
  #   cpu        a HorizontalPodAutoscaler, by CPU usage; only in a datastore
  #   keda       KEDA, by the metric quipu_nodes_wanted; with built-in replication, it only adds pods
  #   external   something else, such as deploy/helm/provider.sh
  mode: none
  # For cpu and keda. In PostgreSQL, each pod opens up to five connections.
  maxReplicas: 9
  # For cpu: the target, in percent of resources.requests.cpu.
  cpuPercent: 70
  # Required for keda. For example: http://prometheus.monitoring:9090
  prometheusUrl: ""
  # Defaults to the highest quipu_nodes_wanted of this release, selected by the labels `namespace` and `pod`.
  query: ""

# Any other settings of `quipu start` (docs/reference/settings.md). For example:
#   shards: 4
#   archive: s3://my-bucket/shop
#   archive-key-file: /etc/quipu/secrets/archive-key
settings: {}

# A node uses at most about one core. It sizes itself by the memory limit.
resources:
  requests: { cpu: "1", memory: 1Gi }
  limits: { memory: 1Gi }

# These are passed to the pods unchanged. Use extraEnv for S3 credentials, for example.
extraEnv: []
podAnnotations: {}
nodeSelector: {}
tolerations: []
