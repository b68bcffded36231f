"""The load of the groups `python` and `interfaces`. Each line of its input names a run, and gets a line with figures."""

import asyncio
import json
import random
import sys
import time
import uuid

import quipudb
import redis
import redis.asyncio

setup = json.loads(sys.argv[1])
KEYS, TOKENS = setup["keys"], setup["tokens"]
MONTH = time.strftime("%Y-%m")


def quipu_calls(client):
    api = client.plans()
    return {
        "add": lambda at: client.add(f"c{at}"),
        "decide": lambda at: api.admit(f"c{at}", {"requests": 1, "tokens": TOKENS}, per={"key": f"k{at}"}, timeout=30),
        "usage": lambda _: api.usage(),
    }


def redis_calls(client):
    def decide(at):
        name = f"api:{{c{at}}}"
        keys = [name, f"{name}:k{at}", f"{name}:{uuid.uuid4().hex}", "ends"]
        return client.evalsha(setup["script"], len(keys), *keys, int(time.time() * 1000), MONTH, TOKENS)

    return {"add": lambda at: client.incr(f"c{at}"), "decide": decide}


def check(result):
    if not result or result == [0]:
        raise RuntimeError(f"a call was refused: {result}")


async def run(call, callers, seconds):
    """Without callers, the call blocks. Each caller makes at least one call."""
    count, start, cpu_start = 0, time.monotonic(), time.process_time()

    async def caller():
        nonlocal count
        while True:
            result = call(random.randrange(KEYS))
            check(await result if callers else result)
            count += 1
            if time.monotonic() >= start + seconds:
                return

    await asyncio.gather(*(caller() for _ in range(callers or 1)))
    return {
        "count": count,
        "seconds": time.monotonic() - start,
        "cpuSeconds": time.process_time() - cpu_start,
    }


async def main():
    address = {"host": "127.0.0.1", "port": setup.get("redisPort", 0)}
    calls = {
        ("quipu", False): quipu_calls(quipudb.Quipu(setup["address"])),
        ("quipu", True): quipu_calls(quipudb.AsyncQuipu(setup["address"])),
        ("redis", False): redis_calls(redis.Redis(**address)),
        ("redis", True): redis_calls(redis.asyncio.Redis(**address)),
    }
    print(json.dumps(f"Python {sys.version.split()[0]}, redis-py {redis.__version__}"), flush=True)
    while line := sys.stdin.readline():
        system, name, callers, seconds = json.loads(line)
        print(json.dumps(await run(calls[system, callers > 0][name], callers, seconds)), flush=True)


asyncio.run(main())
