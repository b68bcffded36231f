/** Calls on holds over shards share a transaction. Each still fails alone, and keeps its order. */
import { afterTest } from "@quipu/testkit/fixtures/resp-server";
import { openShardedServer } from "@quipu/testkit/fixtures/sharded-server";
import { type Client, connect, type Hold, type QuipuError } from "quipudb-client";
import { expect, test, vi } from "vitest";
import { Coordinator } from "@quipu/shard";

/** The keys a, b and c are on three shards. `run` sees each command that the coordinator gets. */
async function open(): Promise<{ client: Client; transactions: () => number }> {
  const { port, client: raw } = await openShardedServer(undefined, true);
  await raw.ask("Q.RULE SET a MAX 100");
  const client = await connect(`quipu://127.0.0.1:${port}`, { discover: true, hedgeMinMs: 10_000 });
  afterTest(() => client.close());
  // The client has asked for the leaders before this.
  await client.counter("a").add(0);
  const run = vi.spyOn(Coordinator.prototype, "run");
  afterTest(() => run.mockRestore());
  return { client, transactions: () => run.mock.calls.length };
}

const hold = (client: Client, n: number): Promise<Hold> => client.hold({ a: n, b: n, c: -n }, { forMs: 600_000 });
const failure = ({ code, outcome, refusal }: QuipuError): unknown[] => [code, outcome, refusal?.operation];

test("twenty jobs take two transactions", async () => {
  const { client, transactions } = await open();
  const holds = await Promise.all(Array.from({ length: 20 }, () => hold(client, 3)));
  const settled = await Promise.all(holds.map((each) => each.settle({ a: 2, b: 2, c: -1 })));
  expect(settled.map(({ values }) => values.join())).toEqual(
    holds.map((_, at) => `${2 * at + 2},${2 * at + 2},${-at - 1}`),
  );
  expect(transactions()).toBe(2);
});

test("each kind of call gets its own result", async () => {
  const { client, transactions } = await open();
  const [first, second, third] = await Promise.all([hold(client, 1), hold(client, 2), hold(client, 3)]);
  const results = await Promise.all([
    first.release(),
    second.grow({ a: 5 }),
    third.settlePart({ b: 2 }),
    hold(client, 4),
  ]);
  expect(results).toMatchObject([
    undefined,
    [5n],
    { values: [2n] },
    {
      amounts: new Map([
        ["a", 4n],
        ["b", 4n],
        ["c", -4n],
      ]),
    },
  ]);
  expect(transactions()).toBe(2);
  expect(await client.counter("a").available()).toBe(88n);
});

test("a refused hold fails alone, and later calls wait for the others", async () => {
  const { client } = await open();
  const held = (n: number): Promise<unknown> => hold(client, n).then(({ amounts }) => amounts.get("a"), failure);
  const add = (): Promise<unknown> => client.transaction((t) => [t.add("a", 10), t.add("b", 1)]).catch(failure);
  expect(await Promise.all([held(60), held(60), held(35), add(), held(5), client.counter("a").available()])).toEqual([
    60n,
    ["OUT_OF_BOUNDS", "definite", undefined],
    35n,
    ["OUT_OF_BOUNDS", "definite", 0],
    5n,
    0n,
  ]);
});

test("a settlement of a hold that has ended fails alone", async () => {
  const { client } = await open();
  const holds = await Promise.all([hold(client, 1), hold(client, 2), hold(client, 4)]);
  await client.heldAs(holds[1].id).release();
  const settled = holds.map((each) => each.settle().then(({ values }) => values[0], failure));
  expect(await Promise.all(settled)).toEqual([1n, ["HOLD_ENDED", "definite", undefined], 5n]);
});
