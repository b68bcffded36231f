/** Rates and windows from first use as users set them, on one shard and on several. */
import { afterTest } from "@quipu/testkit/fixtures/resp-server";
import { adminSecret, openSecured } from "@quipu/testkit/fixtures/secured-server";
import { connect } from "quipudb-client";
import { describe, expect, test } from "vitest";

const hourMs = 3_600_000;

describe.each([1, 3])("with %d shards", (shards) => {
  async function open(): Promise<(line: string) => Promise<unknown>> {
    const client = await (await openSecured({ shards })).client(adminSecret);
    return (line) => client(...line.split(" "));
  }

  test("a rate limits commands, transactions, scripts and holds", async () => {
    const ask = await open();
    expect(await ask("Q.RULE SET r: RATE 24/day")).toBe("OK");
    const startMs = Date.now();
    expect(await ask("Q.TRANSACTION ADD r:a 20 ADD r:b 20")).toEqual([20, 20]);
    expect(await ask("EVAL return{redis.call('INCR',KEYS[1]),redis.call('INCR',KEYS[2])} 2 r:a r:b")).toEqual([21, 21]);
    expect(await ask("Q.HOLD job 60000 ADD r:a 3 ADD r:b 1")).toEqual([3, 1]);
    const fitsAtMs = Number(/windowEndMs=(\d+)/.exec(String(await ask("INCRBY r:a 2")))?.[1]);
    expect(Math.round((fitsAtMs - startMs) / 60_000)).toBe(120);
    expect(await ask("INCRBY r:new 25")).toMatch(
      /at most 24 at once.* key=r:new&bound=max&available=24&neverFits=true/,
    );
    await ask("Q.SETTLE job");
    expect([await ask("RENAME r:b r:c"), await ask("Q.AVAILABLE r:a r:c r:new")]).toEqual(["OK", [0, 2, 24]]);
    expect(Math.round(Number(await ask("PTTL r:c")) / hourMs)).toBe(22);
    for (const line of ["HINCRBY r:h f 1", "HSET r:h f 1", "SADD r:s m"])
      expect(await ask(line), line).toMatch(/^-WRONGTYPE .*RATE/);
  });

  test("a key rule replaces the rate of its prefix, and with it the default burst", async () => {
    const ask = await open();
    expect(await ask("Q.RULE SET r:1 EXACT RATE 5/day")).toContain("r:1 has none");
    await ask("Q.RULE SET r: RATE 600/MINUTE");
    expect(await ask("Q.RULE SET r:1 EXACT RATE 5/36h")).toEqual([null, 5, 0, null]);
    expect([await ask("Q.RULE GET r:1"), await ask("Q.RULE SHOW r:2")]).toEqual([
      "RATE 5/36h",
      [["RATE", "600/minute", "r:"]],
    ]);
    expect(await ask("Q.BOUND r:1 RATE RULE")).toEqual([null, 600, 0, null]);
    expect(await ask("Q.BOUND r:1 RATE NONE")).toContain("MAX NONE");
  });

  test("a rule that makes no sense is refused, and changes nothing", async () => {
    const ask = await open();
    await ask("Q.RULE SET w: EVERY day ZONE Europe/Berlin");
    await ask("HSET h:1 f 1");
    const cases = {
      "r: RATE 0/minute": "not a rate",
      "r: RATE 5/month": "not a rate",
      "r: RATE 5/32d": "not a rate",
      "r: RATE 9999999999999999/second": "not a rate",
      "r: RATE 5/second ONLYUP": "both RATE and ONLYUP",
      "r: RATE 5/second KEEP 2": "both RATE and KEEP",
      "w:r RATE 5/second": "EVERY NONE",
      "h: RATE 5/second": "h:1 (hash)",
      "f: EVERY month FROM first-use": "fixed length",
      "f: EVERY 5h ZONE UTC FROM first-use": "no time zone",
      "f: EVERY 5h FROM first-use ONLYUP": "both FROM first-use and ONLYUP",
    };
    for (const [words, reason] of Object.entries(cases))
      expect(await ask(`Q.RULE SET ${words}`), words).toContain(reason);
    expect(await ask("Q.PERIOD w:{a} EVERY 5h FROM first-use")).toContain("not at first use");
    await ask("Q.RULE SET w: EVERY week FROM first-use");
    expect(await ask("Q.RULE LIST")).toEqual([["w:", "EVERY 7d FROM first-use"]]);
  });

  test("the SDK sets both, and a refusal says when to retry", async () => {
    const client = await connect(`quipu://admin:${adminSecret}@127.0.0.1:${(await openSecured({ shards })).respPort}`);
    afterTest(() => client.close());
    await client.setRule("r:", { rate: "1/day", max: 2 });
    await client.setRule("f:", { every: "5h", from: "first-use", max: 1 });
    await client.counter("r:1").setRule({ rate: "2/day" });
    expect(await client.counter("r:1").rule()).toEqual({ key: "r:1", rate: "2/day" });
    await expect(client.counter("r:1").add(3)).rejects.toMatchObject({ refusal: { neverFits: true } });
    await client.counter("f:1").add(1);
    const windowEndMs: unknown = expect.closeTo(Date.now() + 5 * hourMs, -5);
    await expect(client.counter("f:1").add(1)).rejects.toMatchObject({ refusal: { windowEndMs } });
  });
});
