/** Decisions on a real node with users: who may decide, where they are refused, and what others see of them. */
import { adminSecret, type Client, openSecured, type SecuredServer } from "@quipu/testkit/fixtures/secured-server";
import { afterTest } from "@quipu/testkit/fixtures/resp-server";
import { until } from "@quipu/testkit/fixtures/until";
import { Redis } from "ioredis";
import { beforeEach, expect, test } from "vitest";

const plans = {
  default: "free",
  plans: { free: { used: { meter: "tokens", max: 100 } }, pro: { used: { meter: "tokens", max: 1_000 } } },
  shared: { all: { meter: "tokens", max: 500 } },
};

let server: SecuredServer;
let admin: (line: string) => Promise<unknown>;

function lines(client: Client): typeof admin {
  return (line) => client(...line.split(" "));
}

beforeEach(async () => {
  server = await openSecured();
  admin = lines(await server.client(adminSecret));
  await admin(`Q.PLANS APPLY ${JSON.stringify(plans)}`);
});

const admit = "Q.ADMIT api:{acme} ID job ESTIMATE tokens 10";
const finish = "Q.REPORT api:{acme} job FINISH TOTAL tokens 7";
const allowed = expect.arrayContaining(["ALLOWED"]) as unknown;

test("deciding needs the right to write the whole prefix, and changing a plan the right to set its rules", async () => {
  const permitted = async (name: string, rights: object): Promise<string[]> => {
    const user = lines(await server.client(await server.add(name, rights)));
    const names: string[] = [];
    for (const line of [admit, finish, "Q.LIMITS api:{acme}", "Q.PLAN api:{acme} pro"]) {
      const reply = await user(line.replace("job", name));
      if (!String(reply).startsWith("-NOPERM")) names.push(line.split(" ")[0] as string);
    }
    return names;
  };
  expect(await permitted("one", { write: ["api:{acme}", "api:used:"] })).toEqual([]);
  expect(await permitted("reader", { read: ["api:"] })).toEqual(["Q.LIMITS"]);
  expect(await admin("GET api:all:{:shared}")).toBeNull();
  expect(await permitted("writer", { write: ["api:"] })).toEqual(["Q.ADMIT", "Q.REPORT", "Q.LIMITS"]);
  expect(await permitted("all", { write: [""] })).toEqual(["Q.ADMIT", "Q.REPORT", "Q.LIMITS"]);
  expect(await permitted("support", { read: ["api:"], rules: ["api:"] })).toEqual(["Q.LIMITS", "Q.PLAN"]);
  expect(await admin("GET api:all:{:shared}")).toBe("14");
});

test("a request from the future is told so", async () => {
  expect(await admin(`${admit} AT ${Date.now() * 1_000}`.replace("job", "early"))).toMatch(/^-ERR .*a day ahead/);
});

test("no other command can contain a decision, and no client can decide for the shared limits", async () => {
  const session = String([await admin("Q.SESSION")].flat()[0]);
  let batches = 0;
  for (const decision of [admit, "Q.REPORT api:{acme} job CANCEL"]) {
    const words = decision.split(" ");
    expect(await admin(`Q.ONCE key ${decision}`)).toMatch(/^-ERR Q.ONCE cannot run .*; send it separately/);
    expect(String(await admin(`Q.BATCH ${session} ${++batches} 1 *${words.length} ${decision}`))).toMatch(
      /ERR operation 0 of the batch/,
    );
    expect(await admin(`Q.TRANSACTION *${words.length} ${decision}`)).toMatch(/^-ERR operation 0 of the transaction/);
    expect(await admin(`EVAL return(redis.call(unpack(ARGV))) 1 api:{acme} ${decision}`)).toMatch(/^-ERR/);
    await admin("MULTI");
    expect(await admin(decision)).toMatch(/^-ERR/);
    expect(await admin("EXEC")).toMatch(/^-EXECABORT/);
  }
  expect(await admin("Q.ADMIT api:{:shared} USE tokens 1")).toMatch(/^-ERR/);
  expect(await admin("Q.HOLDS")).toEqual([]);
  expect(await admin("DBSIZE")).toBe(0);
});

test("a first decision keeps its place among the commands of a pipeline", async () => {
  const replies = await Promise.all(
    ["INCR a", "PING", admit, "PING", finish, "GET api:all:{:shared}", "INCR a"].map(admin),
  );
  expect(replies).toEqual([1, "PONG", allowed, "PONG", allowed, "7", 2]);
});

test("a pass is one hold, with what it holds of the shared limits", async () => {
  await admin(admit);
  const held = ["api:all:{:shared}", 10, "api:used:{acme}", 10];
  expect(await admin("Q.HOLDS")).toEqual([["api:{acme}:job", null, expect.any(Number), expect.any(Number), ...held]]);
  await admin(admit.replace("job", "second"));
  expect(await admin("Q.HOLDS COUNT 2")).toHaveLength(2);
  const [, metrics] = await server.ask(adminSecret, "GET", "/metrics");
  expect(metrics).toMatch(/^quipu_open_holds\S* 2$/m);
});

test("watchers and warnings see a decision as an addition to its counters", async () => {
  const subscriber = new Redis({ port: server.respPort, host: "127.0.0.1", password: adminSecret });
  afterTest(() => subscriber.disconnect());
  const messages: string[] = [];
  subscriber.on("pmessage", (_: string, channel: string, event: string) => messages.push(`${channel} ${event}`));
  await admin("CONFIG SET notify-keyspace-events KEA");
  expect(await admin("Q.RULE SET api:used: WARN ABOVE 5%")).not.toMatch(/^-/);
  const [position] = (await admin("Q.EVENTS api: PREFIX WARNINGS WAIT 0")) as unknown[];
  await subscriber.psubscribe("__keyspace@0__:*");
  await admin(admit);
  await admin(finish);
  await until(() => messages.length >= 2);
  expect(messages).toEqual(["__keyspace@0__:api:used:{acme} incrby", "__keyspace@0__:api:all:{:shared} incrby"]);
  expect(JSON.stringify(await admin(`Q.EVENTS api: PREFIX WARNINGS AFTER ${String(position)} WAIT 0`))).toContain(
    "api:used:{acme}",
  );
});
