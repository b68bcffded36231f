#!/usr/bin/env bash
# Installs, from Debian, what CI's tests compare with or drive: redis, redis-py, etcd, ZooKeeper, PostgreSQL, FastAPI and
# Uvicorn, nginx, and the tools that build and check the Python package.
# If micromamba is there, also Helm, actionlint, ShellCheck, Ruff, Caddy and Traefik from conda-forge, into the user's cache.
# With --all, also what only the other tests and the benchmarks need: PgBouncer, faketime, Prometheus, Swift (an
# S3-compatible store), Chromium, wrk, the newest redis-py, and libraries in Python, Ruby and PHP.
# With --conda or --debian, only what comes from there, so that both can run at once.
# Does nothing when all is there; says so and fails when something is missing and may not be installed.
set -euo pipefail

wants_conda() { [ "${1:-}" != --debian ] && command -v micromamba >/dev/null; }

# Only its modules, for Debian's Python. Delete the directory to get a newer version.
newest_redis_py="${XDG_CACHE_HOME:-$HOME/.cache}/quipu/redis-py"
if [ "${1:-}" = --all ] && [ ! -e "$newest_redis_py/redis" ] && wants_conda "$@"; then
  rm -rf "$newest_redis_py"
  timeout 120 micromamba create -y -q -p "$newest_redis_py" --override-channels -c conda-forge --no-deps redis-py async-timeout ||
    echo "the newest redis-py could not be installed, so the Python package is tested only with Debian's" >&2
fi

# Debian lacks Helm, actionlint, Ruff, Traefik and a recent Caddy. The version of Helm is fixed, because it packs the chart of a release.
tools="${XDG_CACHE_HOME:-$HOME/.cache}/quipu/tools"
versions=(kubernetes-helm=4.2.0 actionlint=1.7.12 shellcheck=0.11.0 ruff=0.16.9 caddy=2.11.2 traefik=3.7.1)
if [ "$(cat "$tools/versions" 2>/dev/null)" != "${versions[*]}" ] && wants_conda "$@"; then
  rm -rf "$tools"
  if timeout 120 micromamba create -y -q -p "$tools" --override-channels -c conda-forge "${versions[@]}"; then
    echo "${versions[*]}" >"$tools/versions"
  else
    echo "${versions[*]} could not be installed; npm run check and the tests of the proxies, the chart, the workflows and the release need them" >&2
  fi
fi
if [ "${1:-}" = --conda ]; then exit 0; fi

declare -A program_of=(
  [redis-tools]=/usr/bin/redis-benchmark
  [redis-server]=/usr/bin/redis-server
  [etcd-server]=/usr/bin/etcd
  [etcd-client]=/usr/bin/etcdctl
  [zookeeper]=/usr/share/java/zookeeper.jar
  [postgresql-15]=/usr/lib/postgresql/15/bin/postgres
  [nginx]=/usr/sbin/nginx
  [python3-redis]=/usr/lib/python3/dist-packages/redis/__init__.py
  [python3-fastapi]=/usr/lib/python3/dist-packages/fastapi
  [python3-uvicorn]=/usr/lib/python3/dist-packages/uvicorn
  [python3-pip]=/usr/lib/python3/dist-packages/pip
  [python3-setuptools]=/usr/lib/python3/dist-packages/setuptools
  [python3-wheel]=/usr/lib/python3/dist-packages/wheel
  [python3-mypy]=/usr/lib/python3/dist-packages/mypy
)
if [ "${1:-}" = --all ]; then
  program_of+=(
    [pgbouncer]=/usr/sbin/pgbouncer
    [faketime]=/usr/bin/faketime
    [prometheus]=/usr/bin/prometheus
    [swift-proxy]=/usr/bin/swift-proxy-server
    [swift-account]=/usr/bin/swift-account-server
    [swift-container]=/usr/bin/swift-container-server
    [swift-object]=/usr/bin/swift-object-server
    [chromium]=/usr/bin/chromium
    [wrk]=/usr/bin/wrk
    [python3-limits]=/usr/lib/python3/dist-packages/limits
    [python3-django]=/usr/lib/python3/dist-packages/django
    [python3-django-redis]=/usr/lib/python3/dist-packages/django_redis
    [ruby]=/usr/bin/ruby
    [ruby-rack-attack]=/usr/share/doc/ruby-rack-attack
    [ruby-redis]=/usr/share/doc/ruby-redis
    [php-cli]=/usr/bin/php
    [php-redis]=/usr/share/doc/php-redis
    [php-symfony-cache]=/usr/share/php/Symfony/Component/Cache
    [php-symfony-lock]=/usr/share/php/Symfony/Component/Lock
    [php-symfony-rate-limiter]=/usr/share/php/Symfony/Component/RateLimiter
  )
fi

missing=()
for package in "${!program_of[@]}"; do
  if [ ! -e "${program_of[$package]}" ]; then missing+=("$package"); fi
done
if [ "${#missing[@]}" = 0 ]; then exit 0; fi

if [ "$(id -u)" != 0 ] || ! command -v apt-get >/dev/null; then
  echo "missing: ${missing[*]} (install them as root: apt-get install --no-install-recommends ${missing[*]})" >&2
  exit 1
fi

export DEBIAN_FRONTEND=noninteractive
# Tests and benchmarks start their own servers on ports of their choice; no package may start another.
policy=/usr/sbin/policy-rc.d
placed=""
if [ ! -e "$policy" ]; then
  printf '#!/bin/sh\nexit 101\n' >"$policy"
  chmod +x "$policy"
  placed=yes
fi
status=0
{ apt-get update -qq && apt-get install -y -qq --no-install-recommends "${missing[@]}" >/dev/null; } || status=$?
if [ -n "$placed" ]; then rm -f "$policy"; fi
exit "$status"
