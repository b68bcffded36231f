/** A complete export, imported into another server, gives the same answers, also to retries. */
// oxlint-disable unicorn/no-thenable -- The plans file has this field.
import { readFileSync, writeFileSync } from "node:fs";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { openNodeIn } from "@quipu/testkit/fixtures/opened-node";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { adminSecret, openSecured, type SecuredServer } from "@quipu/testkit/fixtures/secured-server";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { expect, onTestFinished, test } from "vitest";
import { exportTo, fill, quipu, run } from "./export-fixtures.ts";

const root = temporaryDirectory();

const plansWith = (pro: object) =>
  JSON.stringify({
    default: "pro",
    period: { every: "year" },
    plans: { pro, free: {} },
    shared: { all: { meter: "tokens", max: 9_000, every: "year" } },
  });
const yearly = { meter: "tokens", included: 100, then: "credit", every: "period" };

/** Each is also a retry in the copy. */
const changes = [
  "Q.ONCE order-1 DECRBY stock:a 1",
  "Q.ONCE move Q.TRANSACTION *3 DECRBY stock:a 1 *3 INCRBY stock:b 1",
  "Q.GRANT credit spent 5",
  "Q.ONCE spend DECRBY credit 5",
  "Q.GRANT credit payment 500",
  "Q.HOLD sold 600000 ADD stock:a -1",
  "Q.SETTLE sold",
];

test.each([
  [1, 3],
  [3, 1],
])("from %i to %i shards", async (from, to) => {
  const [source, copy] = await Promise.all([openSecured({ shards: from }), openSecured({ shards: to })]);
  const token = await source.add("shop", { write: ["stock:"] });
  const [admin, shop] = [await source.client(adminSecret), await source.client(token)];
  // The limit that is removed leaves a gap in the numbers by which passes name limits.
  await admin("Q.PLANS", "APPLY", plansWith({ old: { meter: "tokens", max: 5, every: "year" }, yearly }));
  await admin("Q.PLANS", "APPLY", plansWith({ yearly, calls: { meter: "calls", rate: "10/week" } }));
  const sha = String(await admin("SCRIPT", "LOAD", "return 7"));
  await fill(admin, [
    ...["MSET stock:a 10 stock:b 10 below -5 text hello big 9007199254740993", "Q.RULE SET stock: MIN 0"],
    ...[
      "Q.RULE SET below MIN 0 FORCE",
      "Q.RULE SET use: EVERY 1s KEEP 1000",
      "Q.BOUND stock:b MAX 20",
      "INCRBY use:a 3",
    ],
    ...["HSET hash z 1 a text", "PEXPIREAT hash 4102444800000", "SADD set x y", "ZADD board 1.5 ann -inf bob"],
    ...changes,
    ...["Q.HOLD cart 600000 ADD stock:a -2 ADD stock:b -3", "Q.HOLD late 1 ADD stock:a -1 ADD stock:b -1"],
    ...[
      "Q.PLAN api:{idle} free",
      "Q.PERIOD api:{acme} EVERY year FROM 2020-05-17",
      "Q.GRANT api:credit:{acme} topup 50",
    ],
    "Q.ADMIT api:{acme} ID done USE tokens 30 USE calls 2",
    "Q.ADMIT api:{acme} ID job FOR 600000 ESTIMATE tokens 90",
    ...["Q.LOCK door 60000", "SELECT 3", "SET three 3", "Q.ONCE third INCR three", "SELECT 0"],
  ]);
  await admin("SET", "\u0000binary", Buffer.of(0xff) as never);
  await fill(shop, ["Q.ONCE own DECRBY stock:a 1"]);
  await sleep(1_100);
  await fill(admin, ["INCR tick"]);

  const file = path.join(root, `${from}.jsonl`);
  await exportTo(source, file);
  // As an editor on Windows saves it.
  writeFileSync(file, `\uFEFF${readFileSync(file, "utf8").replaceAll("\n", "\r\n")}`);
  const imported = await quipu(copy, `import ${file} --users keep`);
  expect(imported).toMatchObject({ code: 0, stdout: expect.stringContaining("users: 1") });
  expect(await quipu(copy, `import ${file} --verify`)).toMatchObject({ code: 0 });
  const again = await quipu(copy, `import ${file} --output json`);
  expect(JSON.parse(again.stdout)).toMatchObject({ created: 0, problems: [] });

  const questions = [
    ...changes,
    ...[
      "MGET stock:a stock:b below text big credit",
      "Q.AVAILABLE stock:a stock:b",
      "HGETALL hash",
      "PEXPIRETIME hash",
    ],
    ...[
      "SMEMBERS set",
      "ZRANGE board 0 -1 WITHSCORES",
      "Q.RULE LIST",
      "INCRBY stock:b 99",
      `EVALSHA ${sha} 0`,
      "DBSIZE",
    ],
    ...["Q.WINDOWS use:a", "Q.ONCE order-1 DECRBY stock:a 2", "Q.SETTLE cart", "Q.SETTLE late", "MGET stock:a stock:b"],
    ...["Q.AVAILABLE api:credit:{acme}", "Q.REPORT api:{acme} job FINISH TOTAL tokens 95", "Q.USAGE api: TOP 9"],
    ...[
      "Q.ADMIT api:{acme} ID done USE tokens 30 USE calls 2",
      "MGET api:credit:{acme} api:calls:{acme} api:all:{:shared}",
    ],
    ...[
      "Q.AVAILABLE api:credit:{acme} api:all:{:shared}",
      "Q.PLAN api:{idle} DEFAULT",
      "SELECT 3",
      "Q.ONCE third INCR three",
    ],
  ];
  // Only times that count from now differ, and those at which each shard got the rules.
  const answersOf = async (server: SecuredServer) => {
    const own = await run(await server.client(token), ["Q.ONCE own DECRBY stock:a 1"]);
    const replies = await run(await server.client(adminSecret), questions);
    return [...own, ...replies].map((each) =>
      JSON.stringify(each).replaceAll(/(?<=[,[ ])\d{8,11}\b|(?<=holdEndMs=|"use:a",)\d+/g, "ms"),
    );
  };
  const original = await answersOf(source);
  expect(original.filter((each) => /"-(?!OUTOFBOUNDS|IDEMPOTENCY|HOLDENDED)[A-Z]/.test(each))).toEqual([]);
  expect(await answersOf(copy)).toEqual(original);
  expect(await (await copy.client(adminSecret))("Q.LOCK", "door", "1000")).toBeGreaterThan(2 ** 40);
});

test("a slot with more entries than one command takes, and a window that ends before the import", async () => {
  const [source, copy] = await Promise.all([openSecured(), openSecured()]);
  const admin = await source.client(adminSecret);
  const many = Array.from({ length: 9_000 }, (_, at) => at);
  await fill(admin, ["Q.RULE SET use: EVERY 2s FROM first-use KEEP 100", "SET {a}stock 100000"]);
  await Promise.all(many.map((at) => admin("Q.HOLD", `{a}${at}`, "600000", "ADD", "{a}stock", "-1")));
  await admin("ZADD", "{a}board", ...many.flatMap((at) => [`${at}`, `member-${at}`]));
  await fill(admin, ["INCRBY use:{a} 3", "Q.HOLD {a}job 600000 ADD use:{a} 4"]);
  const file = path.join(root, "large.jsonl");
  await exportTo(source, file);
  await sleep(2_000);
  for (let round = 0; round < 2; round++) expect(await quipu(copy, `import ${file}`)).toMatchObject({ code: 0 });
  const questions = [
    "Q.AVAILABLE {a}stock",
    "ZCARD {a}board",
    "ZRANK {a}board member-8000",
    "Q.SETTLE {a}job",
    "Q.WINDOWS use:{a}",
  ];
  const [original, copied] = await Promise.all(
    [admin, await copy.client(adminSecret)].map((each) => run(each, questions)),
  );
  expect(copied?.slice(0, 4)).toEqual(original?.slice(0, 4));
  expect(JSON.stringify(copied?.[4]).match(/,"?7"?,/g)).toHaveLength(1);
});

test("nothing is imported from a file that is cut off or damaged, or by a user who is no admin", async () => {
  const [source, copy] = await Promise.all([openSecured(), openSecured()]);
  const token = await source.add("shop", { write: [""] });
  await fill(await source.client(adminSecret), [
    "Q.RULE SET a MIN 0",
    "Q.ONCE id INCRBY a 5",
    "Q.HOLD cart 60000 ADD a -1",
  ]);
  const file = path.join(root, "small.jsonl");
  expect(await quipu(source, "export", token)).toMatchObject({
    stderr: expect.stringMatching(/needs an admin.*--database 0/),
  });
  expect(await quipu(source, "export --database 0", token)).toMatchObject({
    stdout: '{"rule":"a","properties":"MIN 0"}\n{"key":"a","value":"5"}\n',
    stderr: expect.stringContaining("leaves out holds, idempotency keys"),
  });
  const { stdout: text } = await quipu(source, "export");
  const damaged = [
    [text.slice(0, text.lastIndexOf("{")), "cut off"],
    [text.slice(text.indexOf("\n")), "keep the first and the last line"],
    [text.replace(/.*"ruleHistory".*\n/, ""), "a retry could count twice"],
    [text + text, "one export at a time"],
    [text.replace('"amounts":[{"key":"a"', '"amounts":[{"key":"b"'), "do not fit together"],
    [text.replace('"format":1', '"format":2'), "import it with that version"],
  ] as const;
  for (const [content, cause] of damaged) {
    writeFileSync(file, content);
    expect(await quipu(copy, `import ${file}`)).toMatchObject({ code: 1, stdout: expect.stringContaining(cause) });
  }
  writeFileSync(file, text);
  const other = await copy.add("other", { write: [""], rules: [""] });
  expect((await quipu(copy, `import ${file}`, other)).stderr).toContain("needs an admin");
  expect((await quipu(copy, `import ${file} --database 2`)).stderr).toContain("the databases that it came from");
  const admin = await copy.client(adminSecret);
  expect([await admin("DBSIZE"), await admin("Q.RULE", "LIST")]).toEqual([0, []]);

  await admin("SET", "a", "1");
  const { code, stdout } = await quipu(copy, `import ${file}`);
  expect([code, await admin("GET", "a")]).toEqual([1, "1"]);
  expect(stdout).toMatch(/have no token.*a: 5 in the source, 1 in Quipu/s);
  expect((await copy.ask(token, "GET", "/v1/counters/a"))[0]).toBe(401);
});

test("a server without a login takes no tokens, which would work once it has one", async () => {
  const [source, open] = await Promise.all([openSecured(), openNodeIn(path.join(root, "open"))]);
  onTestFinished(() => open.close());
  await source.add("shop", { write: [""] });
  await fill(await source.client(adminSecret), ["SET a 1"]);
  const file = path.join(root, "users.jsonl");
  await exportTo(source, file);
  const endpoint = `http://127.0.0.1:${open.endpoints.http.port}`;
  const refused = await runCli(["import", file, "--users", "keep", "--endpoint", endpoint]);
  expect(refused.stderr).toContain("does not require a login");
  const imported = await runCli(["import", file, "--output", "json", "--endpoint", endpoint]);
  expect(JSON.parse(imported.stdout)).toMatchObject({ created: 1, usersWithoutToken: 1 });
});
