# Two stateless nodes and PostgreSQL on one machine, for evaluation. For production, see docs/operate/datastore.md.
#   export QUIPU_ADMIN_SECRET="$(openssl rand -hex 32)" QUIPU_DATASTORE_PASSWORD="$(openssl rand -hex 32)"
#   docker compose -f deploy/compose.datastore.yaml up --detach
#   docker compose -f deploy/compose.datastore.yaml exec -e QUIPU_TOKEN="$QUIPU_ADMIN_SECRET" quipu quipu status
#   docker compose -f deploy/compose.datastore.yaml up --detach --scale quipu=4
#   docker compose -f deploy/compose.datastore.yaml port quipu 7379       # an address for redis-cli
services:
  quipu:
    build:
      context: ..
      dockerfile: deploy/Dockerfile
    image: quipu
    deploy:
      replicas: 2
    environment:
      QUIPU_DATASTORE: postgres://quipu@postgres/quipu?sslmode=disable
      QUIPU_DATASTORE_PASSWORD: ${QUIPU_DATASTORE_PASSWORD:?set it to the output of openssl rand -hex 32}
      QUIPU_ADMIN_SECRET: ${QUIPU_ADMIN_SECRET:?set it to the output of openssl rand -hex 32}
      # No TLS, because the ports are published only on 127.0.0.1. To publish them elsewhere, set QUIPU_TLS instead.
      QUIPU_INSECURE: "true"
      # Creates a cluster whenever the database has none. Remove it if you use your own database.
      QUIPU_INIT: "true"
    # Each node gets random host ports, and keeps its cache in the image's anonymous /data volume.
    ports: ["127.0.0.1::7379", "127.0.0.1::7380"]
    # Nodes wait until PostgreSQL is ready.
    depends_on: [postgres]
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    restart: unless-stopped
    stop_grace_period: 30s
  # Remove this service to use your own database. It has no standby, so each change is on only one disk.
  postgres:
    image: docker.io/library/postgres:15
    environment:
      POSTGRES_USER: quipu
      POSTGRES_PASSWORD: ${QUIPU_DATASTORE_PASSWORD:?set it to the output of openssl rand -hex 32}
    volumes: ["postgres:/var/lib/postgresql/data"]
    restart: unless-stopped
volumes:
  postgres:
