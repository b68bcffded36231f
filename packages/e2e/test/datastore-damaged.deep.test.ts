/** Batches in a real PostgreSQL are changed and deleted, with and without a node that is past them. */
import { execFile } from "node:child_process";
import { promisify } from "node:util";
import { postgresMissing, startPostgres } from "@quipu/processes";
import { healthOf } from "quipudb/admin/node-health";
import { expect, test } from "vitest";
import { Nodes, timeoutMs } from "./datastore-processes.ts";
import { untilTestEnds } from "./datastore-services.ts";

test.skipIf(postgresMissing() !== undefined)(
  "a node repairs damaged batches; without one, their shard waits until they are put back",
  { timeout: 3 * timeoutMs },
  async () => {
    const [url = ""] = (await untilTestEnds(startPostgres())).endpoints;
    const sql = async (text: string): Promise<string> =>
      (await promisify(execFile)("psql", ["-qAtc", text, url])).stdout.trim();
    const nodes = await Nodes.create(`${url}?schema=shop`, 3, ["--shards", "2"]);
    const client = await nodes.connect();
    // "b" is in shard 0, and "a" in shard 1.
    const add = (key: string): Promise<bigint> => client.counter(key).add(1n);
    for (const key of ["a", "b", "a", "b"]) await add(key);

    const flip = "UPDATE shop.batches SET bytes = set_byte(bytes, 30, get_byte(bytes, 30) # 1)";
    await sql(`${flip} WHERE number = 2; DELETE FROM shop.batches WHERE number = 1`);
    await nodes.start("n2");
    await nodes.untilReady("n1", "n2");
    const left = "SELECT count(*) FROM shop.batches WHERE number <= 2 AND log NOT LIKE 'metadata%'";
    await expect.poll(() => sql(left), { timeout: timeoutMs }).toBe("0");
    await nodes.lose("n1");
    await nodes.untilReady("n2");
    expect([await add("a"), await add("b"), await add("{a}last")]).toEqual([3n, 3n, 1n]);

    await nodes.lose("n2");
    const last = "position('{a}last' IN bytes) > 0";
    await sql(`CREATE TABLE saved AS SELECT * FROM shop.batches WHERE ${last}; ${flip} WHERE ${last}`);
    await nodes.start("n3");
    await nodes.until(({ shards }) => shards[1]?.isLogDamaged === true);
    const status = await nodes.status();
    expect(status.ready).toBe(true);
    expect(healthOf(status).sentence).toMatch(
      /shard 1 has a damaged log .* deletion or change.* batch \d+: wrong checksum/,
    );
    expect(await add("b")).toBe(4n);
    await sql("UPDATE shop.batches b SET bytes = s.bytes FROM saved s WHERE (b.log, b.number) = (s.log, s.number)");
    expect([await add("a"), await add("{a}last")]).toEqual([4n, 2n]);
    await nodes.until(({ shards }) => shards[1]?.isLogDamaged === undefined);
  },
);
