# A cluster in your PostgreSQL, whose pods can be thrown away: see docs/operate/datastore.md. First build the image
# (deploy/Dockerfile), push it, and set its name below. Then:
#   kubectl create secret generic quipu --from-literal=admin-secret="$(openssl rand -hex 32)" \
#     --from-literal=datastore='postgres://quipu:PASSWORD@db.example.com/shop?sslmode=verify-full'
#   kubectl apply -f deploy/kubernetes/datastore.yaml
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
# No data depends on this. It keeps a loaded copy of each shard, so that clients do not wait.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quipu
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: quipu }
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: quipu
spec:
  scaleTargetRef: { apiVersion: apps/v1, kind: Deployment, name: quipu }
  minReplicas: 2
  # Each pod opens up to four connections to the database.
  maxReplicas: 8
  metrics:
    - type: Resource
      resource:
        name: cpu
        target: { type: Utilization, averageUtilization: 70 }
  behavior:
    # One pod at a time, so that a shard does not lose both of its replicas at once.
    scaleDown:
      policies:
        - { type: Pods, value: 1, periodSeconds: 120 }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: quipu
  labels: { app: quipu }
spec:
  # The HorizontalPodAutoscaler sets the number of pods.
  strategy:
    rollingUpdate: { maxSurge: 1, maxUnavailable: 0 }
  # Time for a new pod to load its share of the shards, before the next old one stops.
  minReadySeconds: 30
  selector:
    matchLabels: { app: quipu }
  template:
    metadata:
      labels: { app: quipu }
    spec:
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile: { type: RuntimeDefault }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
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
            - name: QUIPU_DATASTORE
              valueFrom:
                secretKeyRef: { name: quipu, key: datastore }
            - name: QUIPU_ADMIN_SECRET
              valueFrom:
                secretKeyRef: { name: quipu, key: admin-secret }
          # /healthz also answers while a node loads its shards, or waits for the database.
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
            requests: { cpu: "1", memory: 1Gi }
            limits: { memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: cache, mountPath: /data }
      volumes:
        - name: cache
          emptyDir: {}
