/** Transactions of the SDK, and their retries, on a real server. */
import path from "node:path";
import { ChildServer } from "@quipu/connectors/local-cluster/local-cluster";
import { SeededRandom } from "@quipu/core";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { type Client, connect, QuipuError } from "quipudb-client";
import { FaultyProxy } from "quipudb-client/testing";
import { afterAll, beforeAll, describe, expect, test } from "vitest";

describe("the SDK", () => {
  const root = temporaryDirectory();
  let server: ChildServer;
  let client: Client;

  beforeAll(async () => {
    server = await ChildServer.start({ dataDirectory: path.join(root, "server") });
    client = await connect(`quipu://127.0.0.1:${server.respPort}`);
  });

  afterAll(async () => {
    await client.close();
    await server.stop("SIGKILL");
  });

  test("returns the results in the order of the operations, with their types", async () => {
    const [sum, read, done, gone] = await client.transaction((t) => {
      t.require("types:a", { exists: false });
      return [t.add("types:a", 2n), t.get("types:a"), t.set("types:b", 7), t.delete("types:b")];
    });
    expect([sum + read, done, gone]).toEqual([4n, undefined, true]);
    expect(await client.transaction(() => [])).toEqual([]);
  });

  test("runs any command on a key, with its reply", async () => {
    const [before, bounds, left, text] = await client.transaction((t) => [
      t.run("SET", "run:a", 5, "EX", 60, "GET"),
      t.run("Q.BOUND", "run:a", "MIN", 0),
      t.run("TTL", "run:a"),
      t.run("GETSET", "run:b", "text"),
    ]);
    expect([before, bounds, text]).toEqual([null, [0n, null, 5n, null], null]);
    expect(Number(left)).toBeGreaterThan(50);
    const wrong = client.transaction((t) => [t.add("run:a", 1n), t.run("NOPE", "run:a")]);
    await expect(wrong).rejects.toMatchObject({ code: "INVALID_ARGUMENT", outcome: "definite" });
    expect(await client.counter("run:a").get()).toBe(5n);
  });

  test("reports why nothing was changed", async () => {
    const failed = client.transaction((t) => {
      t.require("why:a", { atLeast: 1n });
      return [t.add("why:a", -1n), t.add("why:b", 1n)];
    });
    await expect(failed).rejects.toMatchObject({ code: "PRECONDITION_FAILED", outcome: "definite" });
    const overflow = client.transaction((t) => [t.set("why:a", 2n ** 63n - 1n), t.add("why:a", 1n)]);
    await expect(overflow).rejects.toMatchObject({ code: "OVERFLOW", outcome: "definite" });
    expect(await client.counter("why:b").get()).toBe(0n);
    expect(await client.counter("why:a").get()).toBe(0n);
    await expect(client.transaction((t) => [t.add("why:a", 2n ** 64n)])).rejects.toBeInstanceOf(QuipuError);
  });

  test("keeps the order of calls that are not awaited", async () => {
    const calls = [
      client.counter("order").add(1n),
      client.transaction((t) => [t.add("order", 10n)]),
      client.counter("order").add(100n),
    ] as const;
    expect(await Promise.all(calls)).toEqual([1n, [11n], 111n]);
  });

  test("executes each transaction once, whatever the connection loses", async () => {
    const proxy = new FaultyProxy(server.respPort, new SeededRandom(3));
    await proxy.start();
    const impatient = { initialBackoffMs: 0, maxBackoffMs: 20, requestTimeoutMs: 0 } as const;
    const caller = await connect(proxy.url, impatient);
    proxy.faults = { chance: 1, of: 5 };
    const [callers, each] = [8, 50];
    const count = callers * each;
    const results: (readonly [bigint, bigint])[] = [];
    const call = async (): Promise<void> => {
      for (let number = 0; number < each; number++) {
        results.push(await caller.transaction((t) => [t.add("once:a", -1n), t.add("once:b", 1n)]));
      }
    };
    await Promise.all(Array.from({ length: callers }, call));
    expect(results.map(([, after]) => after).sort((left, right) => Number(left - right))).toEqual(
      Array.from({ length: count }, (_, index) => BigInt(index + 1)),
    );
    expect(await client.transaction((t) => [t.get("once:a"), t.get("once:b")])).toEqual([
      BigInt(-count),
      BigInt(count),
    ]);
    expect(proxy.requestsLost + proxy.repliesLost).toBeGreaterThan(10);
    await caller.close();
    await proxy.stop();
  });
});
