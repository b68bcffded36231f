/** The rule for one key, together with shards, transactions, scripts, idempotency keys and the SDK. */
import { afterTest } from "@quipu/testkit/fixtures/resp-server";
import { connect } from "quipudb-client";
import { describe, expect, test } from "vitest";
import { adminSecret, openSecured } from "@quipu/testkit/fixtures/secured-server";

const refused: unknown = expect.stringContaining("OUTOFBOUNDS");

describe.each([1, 3])("with %d shards", (shards) => {
  test("it changes with its transaction or not at all, once, and binds scripts", async () => {
    const client = await (await openSecured({ shards })).client(adminSecret);
    const ask = (line: string): Promise<unknown> => client(...line.split(" "));
    const both = "Q.TRANSACTION *6 Q.RULE SET a EXACT MAX 5 *4 Q.BOUND b MAX 5";
    for (const key of ["a", "b"]) expect(await ask(`${both} ADD ${key} 6`)).toEqual(refused);
    expect([await ask("Q.RULE GET a"), await ask("Q.RULE GET b")]).toEqual([null, null]);
    expect(await ask(`${both} ADD a 5`)).toEqual([[null, 5, 0, null], [null, 5, 0, null], 5]);
    expect([await ask("DBSIZE"), await ask("KEYS *"), await ask("DEL a")]).toEqual([1, ["a"], 1]);
    const script = "return {redis.call('INCR', KEYS[1]), redis.call('INCRBY', KEYS[2], ARGV[1])}";
    expect(await client("EVAL", script, "2", "a", "b", "6")).toEqual(refused);
    expect(await client("EVAL", script, "2", "a", "b", "5")).toEqual([1, 5]);

    const once = "Q.ONCE plan-1 Q.RULE SET b EXACT MAX 2 WARN ABOVE 50%";
    expect(await ask(once)).toEqual([null, 2, 5, null]);
    for (const line of ["MULTI", "Q.RULE DEL a EXACT", "Q.RULE SET b EXACT MAX 9 WARN ABOVE RULE", "INCRBY a 9"])
      await ask(line);
    expect(await ask("EXEC")).toEqual([1, [null, 9, 5, null], 10]);
    expect(await ask(once)).toEqual([null, 2, 5, null]);
    for (const words of ["", " MIN 10", " MAX", " MAX 1 MAX 2", " EVERY day", " FROM 2027-01-17", " WARN ABOVE 101%"])
      expect(await ask(`Q.RULE SET b EXACT${words}`), words).toMatch(/^-ERR /);
    expect(await ask("Q.RULE GET b")).toBe("MAX 9");
    await ask("FLUSHDB");
    expect([await ask("Q.RULE SCAN 0"), await ask("INCRBY b 10")]).toEqual([["0", []], 10]);
  });

  test("a rule for a prefix needs FORCE if it would end grants early or never", async () => {
    const client = await (await openSecured({ shards })).client(adminSecret);
    await client("Q.GRANT", "credit:1", "payment", "50", "EXPIRES", String(Date.now() + 86_400_000));
    for (const rule of ["EVERY day", "ONLYUP", "MIN 1"])
      expect(await client("Q.RULE", "SET", "credit:", ...rule.split(" "))).toContain("credit:1 (50, has grants");
    expect(await client("Q.RULE", "SET", "credit:", "MIN", "0")).toBe("OK");
  });

  test("the SDK sets, reads, lists and deletes them", async () => {
    const server = await openSecured({ shards });
    const token = await server.add("billing", { write: [""], rules: ["quota:"] });
    const client = await connect(`quipu://billing:${token}@127.0.0.1:${server.respPort}`);
    afterTest(() => client.close());
    const rule = { min: null, max: 7n, warnAbove: "90%" };
    const keys = Array.from({ length: 2_500 }, (_, number) => `quota:${number}`);
    await Promise.all([
      expect(client.counter("other").setRule(rule)).rejects.toMatchObject({ code: "NOT_PERMITTED" }),
      ...keys.map((key) => client.counter(key).setRule(rule)),
    ]);
    const first = client.counter("quota:0");
    expect(await first.rule()).toEqual({ key: "quota:0", ...rule });
    expect([await first.deleteRule(), await first.deleteRule(), await first.rule()]).toEqual([true, false, null]);
    const upgrade = await client.transaction((t) => [t.setRule("quota:1", { max: 9 }), t.add("quota:1", 9)]);
    expect(upgrade).toMatchObject([{ max: 9n }, 9n]);
    const listed: string[] = [];
    for await (const { key } of client.keyRules({ prefix: "quota:" })) listed.push(key);
    expect(listed.toSorted()).toEqual(keys.slice(1).toSorted());
  });
});
