# A single server:
#   export QUIPU_ADMIN_SECRET="$(openssl rand -hex 32)"     # the admin token
#   docker compose -f deploy/compose.yaml up
#   redis-cli -a "$QUIPU_ADMIN_SECRET" -p 7379 INCR visits
services:
  quipu:
    build:
      context: ..
      dockerfile: deploy/Dockerfile
    image: quipu
    environment:
      QUIPU_ADMIN_SECRET: ${QUIPU_ADMIN_SECRET:?set it to the output of openssl rand -hex 32}
      # No TLS, because the ports are published only on 127.0.0.1. To publish them elsewhere, set QUIPU_TLS instead.
      QUIPU_INSECURE: "true"
    ports:
      - "127.0.0.1:7379:7379"
      - "127.0.0.1:7380:7380"
    volumes:
      - data:/data
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    restart: unless-stopped
    # Time to write a checkpoint after SIGTERM.
    stop_grace_period: 60s
volumes:
  data:
