/** The fields of refusals as the SDK gets them: on one shard, and as a user with prefixes on several. */
import { afterTest, openTestServer } from "@quipu/testkit/fixtures/resp-server";
import { openSecuredShards } from "@quipu/testkit/fixtures/sharded-server";
import { type Client, connect, type QuipuError, type RefusalFields, type TransactionBuilder } from "quipudb-client";
import { describe, expect, test } from "vitest";

async function open(shards: string): Promise<{ readonly admin: Client; readonly client: Client }> {
  const secured = shards === "one shard" ? undefined : await openSecuredShards(["q:", "s:", "job:"]);
  const { port } = secured ?? (await openTestServer());
  const as = async (token?: string): Promise<Client> => {
    const client = await connect(`quipu://${token === undefined ? "" : `:${token}@`}127.0.0.1:${port}`);
    afterTest(() => client.close());
    return client;
  };
  const admin = await as(secured?.adminToken);
  await admin.setRule("q:", { max: 100, every: "month" });
  await admin.setRule("s:", { min: 0 });
  return { admin, client: await as(secured?.token) };
}

const refusalOf = (call: Promise<unknown>): Promise<RefusalFields | undefined> =>
  call.then(
    () => undefined,
    (error: QuipuError) => error.refusal,
  );

const forMs = 600_000;
const soldOut = { bound: "min", available: 0n };

describe.each(["one shard", "five shards"])("%s", (shards) => {
  test("every way to exceed a quota says what is left, and until when", async () => {
    const { client } = await open(shards);
    const quota = client.counter("q:a");
    await quota.add(30);
    const holdEndMs = await (await client.hold({ "q:a": 20 }, { forMs })).extend(2 * forMs);
    const inScript = { key: "q:a", bound: "max", available: 50n, windowEndMs: (await quota.info())?.expiresAtMs };
    const expected = { ...inScript, holdEndMs };
    expect(await refusalOf(quota.add(51))).toEqual(expected);
    expect(await refusalOf(quota.set(81))).toEqual(expected);
    expect(await refusalOf(client.hold({ "q:b": 1, "q:a": 51 }, { forMs }))).toEqual(expected);
    const script = ["EVAL", "return redis.call('INCRBY', KEYS[1], 51)", 3, "q:a", "q:b", "q:c"] as const;
    expect(await refusalOf(client.run(script, { idempotencyKey: "script" }))).toEqual(inScript);
    const job = await client.hold({ "q:b": 1, "q:a": 5 }, { forMs });
    expect(await refusalOf(job.settle({ "q:b": 1, "q:a": 51 }))).toEqual(expected);
    expect(await refusalOf(quota.delete())).toEqual({ key: "q:a" });
    await job.release();
    expect(await refusalOf(job.settle())).toEqual({ key: job.id, state: "released" });
  });

  test("any key and field are named, and long ones are cut", async () => {
    const { client } = await open(shards);
    const key = "s:ä +%41\r\n breaks the rule key=x&available=9";
    const error: unknown = await client
      .hash(key)
      .add("a b", -1)
      .catch((reason: unknown) => reason);
    const refusal = { key, field: "a b", bound: "min", available: "0" };
    expect(JSON.parse(JSON.stringify(error))).toMatchObject({ code: "OUT_OF_BOUNDS", refusal });
    const long = "s:".padEnd(60_000);
    expect(await refusalOf(client.counter(long).add(-1))).toEqual({
      key: long.slice(0, 1_024),
      isTruncated: true,
      ...soldOut,
    });
  });

  test("a transaction names its operation or condition, also if it shares a batch", async () => {
    const { client } = await open(shards);
    const shared = [1, -1, 1].map((n, at) => client.transaction((t) => [t.add("q:a"), t.add(`s:${at}`, n)]));
    expect(await Promise.all(shared.map(refusalOf))).toEqual([
      undefined,
      { key: "s:1", ...soldOut, operation: 1 },
      undefined,
    ]);
    const guarded = client.transaction((t) => {
      for (const key of ["s:0", "s:1", "s:3"]) t.require(key, { atLeast: 1 });
      return [t.add("q:a")];
    });
    expect(await refusalOf(guarded)).toEqual({ key: "s:1" });
  });

  test("a repetition gets the first fields, under an idempotency key and in a session", async () => {
    const { client } = await open(shards);
    const build = (t: TransactionBuilder) => [t.hold({ "q:a": 1, "q:b": 1 }, { id: "job:1", forMs }), t.add("s:a", -1)];
    const first = { key: "s:a", ...soldOut };
    const session = await client.bulk.openSession(forMs);
    for (let attempt = 0; attempt < 2; attempt++) {
      expect(await refusalOf(client.counter("s:a").add(-1, { idempotencyKey: "one" }))).toEqual(first);
      expect(await refusalOf(client.transaction(build, { idempotencyKey: "all" }))).toEqual({ ...first, operation: 1 });
      const batch = await client.bulk.runBatch({ session: session.id, number: 1, lowestOpen: 1 }, [["DECR", "s:a"]]);
      expect(batch).toMatchObject({ replies: [{ text: "OUTOFBOUNDS s:a has 0; key=s:a&bound=min&available=0" }] });
      await client.counter("s:a").add(5);
    }
  });
});

test("a hold tells nothing about a counter that the user may not read", async () => {
  const { admin, client } = await open("five shards");
  await admin.setRule("secret", { max: 1 });
  await admin.hold({ secret: 1, "q:a": 1 }, { id: "job:1", forMs });
  await admin.hold({ "q:b": 1, "q:a": 1 }, { id: "job:2", forMs });
  await admin.hold({ "q:a": 1 }, { id: "other", forMs });
  const forbidden = { code: "NOT_PERMITTED", message: expect.not.stringContaining("secret") };
  await expect(client.holdById("job:1").settle({ "q:a": 500 })).rejects.toMatchObject(forbidden);
  for (const id of ["job:1", "other"]) await expect(client.holdById(id).info()).rejects.toMatchObject(forbidden);
  expect((await client.holdById("job:2").info())?.amounts).toEqual({ "q:a": 1n, "q:b": 1n });
});
