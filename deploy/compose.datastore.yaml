# A cluster in PostgreSQL on one machine, to try it. The nodes have no data of their own: see docs/operate/datastore.md.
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
      QUIPU_DATASTORE: postgres://quipu@postgres/quipu
      QUIPU_DATASTORE_PASSWORD: ${QUIPU_DATASTORE_PASSWORD:?set it to the output of openssl rand -hex 32}
      QUIPU_ADMIN_SECRET: ${QUIPU_ADMIN_SECRET:?set it to the output of openssl rand -hex 32}
    # Each node gets free ports of the machine. Its cache is in the image's anonymous volume /data.
    ports: ["127.0.0.1::7379", "127.0.0.1::7380"]
    # A node waits until PostgreSQL answers.
    depends_on: [postgres]
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    restart: unless-stopped
    stop_grace_period: 30s
  # Leave this out if you have a PostgreSQL. This one has no standby, so each change is on one disk.
  postgres:
    image: docker.io/library/postgres:15
    environment:
      POSTGRES_USER: quipu
      POSTGRES_PASSWORD: ${QUIPU_DATASTORE_PASSWORD:?set it to the output of openssl rand -hex 32}
    volumes: ["postgres:/var/lib/postgresql/data"]
    restart: unless-stopped
volumes:
  postgres:
