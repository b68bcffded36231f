# A three-node cluster on one machine, for evaluation. For production, see docs/operate/cluster.md.
#   export QUIPU_ADMIN_SECRET="$(openssl rand -hex 32)" QUIPU_CLUSTER_SECRET="$(openssl rand -hex 32)"
#   docker compose -f deploy/compose.cluster.yaml up
#   redis-cli -a "$QUIPU_ADMIN_SECRET" -p 7379 INCR visits
x-node: &node
  build:
    context: ..
    dockerfile: deploy/Dockerfile
  image: quipu
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  restart: unless-stopped
  stop_grace_period: 60s
x-environment: &environment
  QUIPU_ADMIN_SECRET: ${QUIPU_ADMIN_SECRET:?set it to the output of openssl rand -hex 32}
  QUIPU_CLUSTER_SECRET: ${QUIPU_CLUSTER_SECRET:?set it to the output of openssl rand -hex 32}
  QUIPU_CLUSTER_PEERS: n1=n1:7381,n2=n2:7381,n3=n3:7381
  # No TLS, because the ports are published only on 127.0.0.1. To publish them elsewhere, set QUIPU_TLS instead.
  QUIPU_INSECURE: "true"
services:
  n1:
    <<: *node
    environment: { <<: *environment, QUIPU_NAME: n1 }
    ports: ["127.0.0.1:7379:7379", "127.0.0.1:7380:7380"]
    volumes: ["n1:/data"]
  n2:
    <<: *node
    environment: { <<: *environment, QUIPU_NAME: n2 }
    ports: ["127.0.0.1:7389:7379", "127.0.0.1:7390:7380"]
    volumes: ["n2:/data"]
  n3:
    <<: *node
    environment: { <<: *environment, QUIPU_NAME: n3 }
    ports: ["127.0.0.1:7399:7379", "127.0.0.1:7400:7380"]
    volumes: ["n3:/data"]
volumes:
  n1:
  n2:
  n3:
