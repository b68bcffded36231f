"""One process of an application in Python: see ../libraries.deep.test.ts."""
import sys

import redis

job = sys.argv[1]
port, attempts, limit = map(int, sys.argv[2:])
url = f"redis://127.0.0.1:{port}"


def under_lock(client, lock):
    def attempt():
        with lock:
            is_alone = client.incr(f"{job}:inside") == 1
            lock.extend(60)
            client.decr(f"{job}:inside")
        return is_alone

    return attempt


def of_limits(strategy):
    from limits import parse, storage, strategies

    store = storage.storage_from_string(url)

    def attempt():
        if strategy == "reset":
            store.reset()
        limiter = strategies.STRATEGIES["fixed-window" if strategy == "reset" else strategy](store)
        return limiter.hit(parse(f"{limit}/hour"), job)

    return attempt


def of_django(_):
    from django.conf import settings
    from django.core.cache import caches

    settings.configure(CACHES={"default": {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": url}})
    cache = caches["default"]

    def attempt():
        values = {"user": {"name": "Ada"}, "plan": "gold"}
        cache.set_many(values)
        assert cache.get_many(values) == values
        cache.add(job, 0, 3600)
        return cache.incr(job) <= limit

    return attempt


def of_redis(kind):
    client = (redis.Redis if kind == "lock" else redis.RedisCluster).from_url(url)
    if kind != "cluster":
        return under_lock(client, client.lock(job, timeout=60, sleep=0.005))

    def attempt():
        pipeline = client.pipeline()
        for number in range(8):
            pipeline.incr(f"{job}:{number}")
        return sum(count <= limit for count in pipeline.execute()) / 8

    return attempt


library, _, variant = job.partition(":")
attempt = {"limits": of_limits, "django": of_django, "redis-py": of_redis}[library](variant)
print("ready", flush=True)
sys.stdin.read()
print(sum(attempt() for _ in range(attempts)))
