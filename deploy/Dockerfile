# Builds a Quipu image from a clone of the repository:
#   docker build -f deploy/Dockerfile -t quipu .
#   export QUIPU_ADMIN_SECRET="$(openssl rand -hex 32)"
#   docker run -p 127.0.0.1:7379:7379 -v quipu:/data -e QUIPU_ADMIN_SECRET -e QUIPU_INSECURE=true quipu
# For other machines, replace QUIPU_INSECURE with QUIPU_TLS (docs/operate/deploy.md#docker).
ARG NODE_IMAGE=docker.io/library/node:24-bookworm-slim

FROM ${NODE_IMAGE} AS build
WORKDIR /source
COPY . .
RUN npm ci --ignore-scripts && npm run packages \
  && mkdir /install && cd /install \
  && npm install --omit=dev --ignore-scripts --no-audit --no-fund /source/release/quipudb-[0-9]*.tgz

FROM ${NODE_IMAGE}
COPY --from=build /install/node_modules /opt/quipu/node_modules
# The Helm chart uses the same user ID.
RUN ln -s /opt/quipu/node_modules/.bin/quipu /usr/local/bin/quipu \
  && mkdir /data && chown 10001:10001 /data
USER 10001:10001
VOLUME /data
EXPOSE 7379 7380 7381 7382
# A container's 127.0.0.1 is unreachable from outside. Binding to all addresses requires an admin secret, and
# QUIPU_TLS or QUIPU_INSECURE.
ENV QUIPU_DATA=/data QUIPU_BIND=0.0.0.0
HEALTHCHECK --interval=10s --timeout=5s --start-period=60s CMD ["node", "/opt/quipu/node_modules/quipudb/bundle/healthcheck.js"]
# The script replaces itself with Node.js, so signals reach the server.
ENTRYPOINT ["quipu"]
CMD ["start"]
