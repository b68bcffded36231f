# A cluster of three nodes. First build the image (deploy/Dockerfile), push it, and set its name below. Then:
#   kubectl create secret generic quipu --from-literal=admin-secret="$(openssl rand -hex 32)" \
#     --from-literal=cluster-secret="$(openssl rand -hex 32)"
#   kubectl apply -f deploy/kubernetes/quipu.yaml
# To use TLS, create the secret quipu-tls with tls.crt, tls.key and ca.crt (cert-manager does), remove the comments marked TLS, and set
# the probes' scheme to HTTPS.
# Prometheus needs a token to scrape the pods: see docs/operate/monitoring.md.
apiVersion: v1
kind: Service
metadata:
  name: quipu
  labels: { app: quipu }
spec:
  selector: { app: quipu }
  ports:
    - { name: redis, port: 7379 }
    - { name: http, port: 7380 }
    - { name: redis-cluster, port: 7382 }
---
# Gives each node a name of its own: quipu-0.quipu-nodes and so on.
apiVersion: v1
kind: Service
metadata:
  name: quipu-nodes
  labels: { app: quipu }
spec:
  clusterIP: None
  # The nodes have to find each other before they are ready.
  publishNotReadyAddresses: true
  selector: { app: quipu }
  ports:
    - { name: peers, port: 7381 }
---
# Nodes are drained one at a time, so that a majority always runs.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quipu
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: quipu }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quipu
  labels: { app: quipu }
spec:
  serviceName: quipu-nodes
  replicas: 3
  # A new cluster needs all of its nodes to start. Updates still replace one node at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: quipu }
  template:
    metadata:
      labels: { app: quipu }
    spec:
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: { app: quipu }
      containers:
        - name: quipu
          image: quipu:0.1.0
          ports:
            - { name: redis, containerPort: 7379 }
            - { name: http, containerPort: 7380 }
            - { name: peers, containerPort: 7381 }
            - { name: redis-cluster, containerPort: 7382 }
          env:
            - name: QUIPU_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - name: QUIPU_ADVERTISE
              value: $(QUIPU_NAME).quipu-nodes:7381
            - name: QUIPU_CLUSTER_PEERS
              value: quipu-0=quipu-0.quipu-nodes:7381,quipu-1=quipu-1.quipu-nodes:7381,quipu-2=quipu-2.quipu-nodes:7381
            # Pods that are not in this list join the cluster.
            - name: QUIPU_JOIN
              value: quipu-0.quipu-nodes:7381,quipu-1.quipu-nodes:7381,quipu-2.quipu-nodes:7381
            - name: QUIPU_CLUSTER_SECRET
              valueFrom:
                secretKeyRef: { name: quipu, key: cluster-secret }
            - name: QUIPU_ADMIN_SECRET
              valueFrom:
                secretKeyRef: { name: quipu, key: admin-secret }
            # TLS - name: QUIPU_TLS
            # TLS   value: /tls
          # Loading millions of counters takes a while; /healthz answers meanwhile.
          livenessProbe:
            httpGet: { path: /healthz, port: http }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: http }
            periodSeconds: 2
            timeoutSeconds: 5
          resources:
            requests: { cpu: 500m, memory: 512Mi }
            limits: { memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /data }
            # TLS - { name: tls, mountPath: /tls, readOnly: true }
      # TLS volumes:
      # TLS   - name: tls
      # TLS     secret: { secretName: quipu-tls, defaultMode: 0440 }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
