"""Runs jobs with both clients while python.deep.test.ts kills nodes.

For each line of its input, it waits until every worker has finished more jobs, and prints the nodes that the clients
use. At the end of its input it prints how many jobs each client has done. Any error ends it.
"""

import asyncio
import json
import os
import sys
import threading

from quipudb import AsyncQuipu, Quipu

WORKERS = 3
PREFIX = "load-plans:"
# The job that a kill has interrupted, and a whole one after it.
JOBS_BETWEEN_KILLS = 2
done = {"blocking": [0] * WORKERS, "asyncio": [0] * WORKERS}
stopping = threading.Event()


def keys(kind: str) -> tuple[str, str, str]:
    """The tags are on different shards, so each hold is a transaction."""
    return f"load:{kind}:calls", f"load:{kind}:use:{{a}}", f"load:{kind}:credit:{{b}}"


def work(quipu: Quipu, worker: int) -> None:
    calls, use, credit = keys("blocking")
    while not stopping.is_set():
        quipu.add(calls)
        with quipu.hold({use: 5, credit: -5}, seconds=600) as job:
            job.settle_part({use: 4})
            job.grow({use: 20})
            job.settle({use: 7, credit: -3})
        with quipu.plans(PREFIX).admit("blocking", {"requests": 1}, estimate={"tokens": 5}, timeout=120) as entry:
            entry.use({"tokens": 11})
        done["blocking"][worker] += 1


async def work_async(quipu: AsyncQuipu, worker: int) -> None:
    calls, use, credit = keys("asyncio")
    while not stopping.is_set():
        await quipu.add(calls)
        async with quipu.hold({use: 5, credit: -5}, seconds=600) as job:
            await job.settle_part({use: 4})
            await job.grow({use: 20})
            await job.settle({use: 7, credit: -3})
        entry = await quipu.plans(PREFIX).admit("asyncio", {"requests": 1}, estimate={"tokens": 5}, timeout=120)
        await entry.finish({"tokens": 11})
        done["asyncio"][worker] += 1


async def report(blocking: Quipu, client: AsyncQuipu) -> None:
    while await asyncio.to_thread(sys.stdin.readline):
        before = done["blocking"] + done["asyncio"]
        while any(now < then + JOBS_BETWEEN_KILLS for now, then in zip(done["blocking"] + done["asyncio"], before)):
            await asyncio.sleep(0.01)
        print(json.dumps({"blocking": blocking.node, "asyncio": client.node}), flush=True)
    stopping.set()


async def main() -> None:
    address = os.environ["QUIPU_ADDRESS"]
    with Quipu(address) as blocking:
        limits = {meter: {"meter": meter, "max": 10**9} for meter in ("requests", "tokens")}
        blocking.plans(PREFIX).apply({"default": "only", "plans": {"only": limits}})
        # Both start at the same node, so that one kill hits both.
        async with next(
            each for each in iter(lambda: AsyncQuipu(address), None) if each.node == blocking.node
        ) as client:
            threads = [asyncio.to_thread(work, blocking, worker) for worker in range(WORKERS)]
            tasks = [work_async(client, worker) for worker in range(WORKERS)]
            try:
                await asyncio.gather(report(blocking, client), *threads, *tasks)
            except Exception as error:  # noqa: BLE001 (it ends the whole program)
                print(repr(error), file=sys.stderr, flush=True)
                os._exit(1)  # The threads would keep the process alive.
    print(json.dumps({kind: sum(jobs) for kind, jobs in done.items()}))


asyncio.run(main())
