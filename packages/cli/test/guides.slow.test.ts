/**
 * The example sessions in docs/guides run as they are written, also for a user with prefixes on several shards. Times
 * differ, but have the same format.
 */
import { readdirSync, readFileSync } from "node:fs";
import path from "node:path";
import { format } from "node:util";
import { NodeClock } from "@quipu/platform/ports/node-clock";
import { ReplyError, type ReplyValue, RespReplyParser } from "@quipu/protocol";
import type { RequestHandler } from "@quipu/shard";
import { isForAdmins, prefixesIn, turnsIn } from "@quipu/testkit/fixtures/guide-page";
import { RawClient } from "@quipu/testkit/fixtures/resp-client";
import { afterTest, openTestServer } from "@quipu/testkit/fixtures/resp-server";
import { openSecuredShards } from "@quipu/testkit/fixtures/sharded-server";
import { stop, transform } from "esbuild";
import { type Client, connect, QuipuError } from "quipudb-client";
import { applyRules } from "quipudb/rules/rule-document";
import { afterAll, describe, expect, test } from "vitest";
import { describeChanges } from "../src/commands/rules.ts";
import { readRules } from "../src/commands/rules-file.ts";

const directory = path.resolve(import.meta.dirname, "../../../docs/guides");
// Their examples need real processes, such as Redis, PostgreSQL, vitest or `quipu` itself.
const others = [
  "from-redis.md",
  "orders-in-postgresql.md",
  "clients.md",
  "fetch.md",
  "files.md",
  "history.md",
  "leases.md",
  "middleware.md",
  "plans.md",
  "proxies.md",
  "recount.md",
  "testing.md",
];
const guides = readdirSync(directory).filter((name) => name.endsWith(".md") && !others.includes(name));

/** As redis-cli shows a reply. */
function shown(reply: ReplyValue, indent = ""): string {
  if (reply === null) return "(nil)";
  if (reply instanceof ReplyError) return `(error) ${reply.text}`;
  if (typeof reply === "number" || typeof reply === "bigint") return `(integer) ${reply}`;
  if (typeof reply === "string") return reply;
  if (reply instanceof Uint8Array) return `"${Buffer.from(reply).toString()}"`;
  const items = reply as readonly ReplyValue[];
  if (items.length === 0) return "(empty array)";
  return items
    .map((item, index) => `${index === 0 ? "" : indent}${index + 1}) ${shown(item, `${indent}   `)}`)
    .join("\n");
}

/** `quipu rules apply` of the file that the page shows. */
async function applied(replica: RequestHandler, page: string, command: string): Promise<string> {
  const [, file = "", prune, dryRun] = /^quipu rules apply (\S+)(?: --prune (\S+))?( --dry-run)?$/.exec(command) ?? [];
  const text = new RegExp(`^\`\`\`yaml\\n(# ${file}\\n.*?)^\`\`\``, "ms").exec(page)?.[1] ?? "";
  const request = { rules: readRules(text, file), prune, force: false };
  const isDry = dryRun !== undefined;
  const changes = await applyRules({ replica, clock: new NodeClock() }, 0, { ...request, dryRun: isDry });
  return describeChanges({ changes }, isDry);
}

/** Begins at noon of today (UTC), so that no minute, hour or day ends during a conversation. */
class NoonClock extends NodeClock {
  readonly #startMs = super.monotonicMs();
  readonly #noonMs = new Date().setUTCHours(12, 0, 0, 0);

  override wallMs(): number {
    return this.#noonMs + this.monotonicMs() - this.#startMs;
  }
}

const withoutTimes = (text: string): string => text.replace(/\d\d:\d\d:\d\d|\b1[7-9]\d{11}\b/g, "TIME");

/** A position names every shard. */
const position = /[\d:,-]+@7c1f09aa2be4/g;

interface Server {
  readonly replica: RequestHandler;
  readonly user: RawClient;
  readonly admin: RawClient;
  /** Masks the parts of the output that may differ from the guide. */
  readonly blur: (text: string) => string;
}

async function openAlone(): Promise<Server> {
  const { client, replica } = await openTestServer({}, { clock: new NoonClock() });
  const user = await client();
  return { replica, user, admin: user, blur: withoutTimes };
}

async function openWithUsers(page: string): Promise<Server> {
  const { router, port, adminToken, token } = await openSecuredShards(prefixesIn(page), new NoonClock());
  const [user, admin] = [await RawClient.open(port), await RawClient.open(port)];
  afterTest(() => [user, admin].forEach((client) => client.destroy()));
  expect([await user.ask(`AUTH ${token}`), await admin.ask(`AUTH ${adminToken}`)]).toEqual(["+OK\r\n", "+OK\r\n"]);
  return { replica: router, user, admin, blur: (text) => withoutTimes(text).replace(position, "POSITION") };
}

describe.each(guides)("%s", (name) => {
  const page = readFileSync(path.join(directory, name), "utf8");

  test.each([
    ["on one shard without users", openAlone],
    ["to a user with prefixes, on five shards", openWithUsers],
  ])("says what the server replies %s", async (_, open) => {
    const turns = turnsIn(page);
    expect(turns.length).toBeGreaterThan(3);
    const { replica, user, admin, blur } = await open(page);
    const parser = new RespReplyParser();
    let lastPosition = "";
    for (const { command, reply } of turns) {
      if (command.startsWith("quipu ")) {
        expect(await applied(replica, page, command), command).toBe(reply);
        continue;
      }
      const line = command.replace(/^redis /, "");
      const asked = isForAdmins(command)
        ? admin.ask(line)
        : user.ask(user === admin ? line : line.replace(position, lastPosition));
      parser.feed(Buffer.from(await asked, "latin1"));
      expect(parser.next()).toBe("reply");
      expect(blur(shown(parser.value)), command).toBe(blur(reply));
      lastPosition = shown(parser.value).match(position)?.[0] ?? lastPosition;
    }
  });
});

/** Runs the first example of the page in TypeScript. `given` stands for its imports. */
function runExample(page: string, given: object): Promise<void> {
  return runProgram(/^```[jt]s\n(.*?)^```/ms.exec(page)?.[1] ?? "", given);
}

async function runProgram(program: string, given: object): Promise<void> {
  const body = program.replace(/^import .*$/gm, "");
  const source = `export async function run({ ${Object.keys(given).join()} }) {{ ${body} }}`;
  const { code } = await transform(source, { loader: "ts", target: "node20" });
  const module = (await import(`data:text/javascript,${encodeURIComponent(code)}`)) as {
    readonly run: (given: object) => Promise<void>;
  };
  await module.run(given);
}

afterAll(stop);

describe("the SDK's examples, as a user with prefixes on five shards", () => {
  /**
   * Runs the first example of the page that uses the client; `globals`: what it takes for given. Returns a client of
   * the user.
   */
  async function run(name: string, globals: object, prepare: (client: Client) => Promise<unknown>): Promise<Client> {
    const page = readFileSync(path.join(directory, name), "utf8");
    const { port, token } = await openSecuredShards(prefixesIn(page));
    const open = async (): Promise<Client> => {
      const opened = await connect(`quipu://shop:${token}@127.0.0.1:${port}`);
      afterTest(() => opened.close());
      return opened;
    };
    const client = await open();
    await prepare(client);
    await runExample(page, { ...globals, connect: open, client });
    return client;
  }

  test("a basket is held and settled", async () => {
    const console = { log: () => undefined };
    const client = await run("stock.md", { console }, (user) => user.counter("stock:shirt").set(5));
    expect(await client.counter("stock:shirt").get()).toBe(4n);
  });

  test("a payout is made under its lock", async () => {
    const globals = { fetch: () => undefined, bank: "", body: "" };
    const client = await run("locks.md", globals, (user) => user.counter("credit:anna").set(300));
    expect(await client.counter("credit:anna").get()).toBe(50n);
  });

  test("a page is told how many tickets are left", async () => {
    // The example runs until something throws.
    const write = (text: string): void => {
      if (text.includes("3")) throw new Error(text);
    };
    const createServer = (serve: (request: object, response: object) => void): object => ({
      listen: () => serve({ on: () => undefined }, { write, writeHead: () => ({ write }) }),
    });
    const ran = run("live-counters.md", { createServer }, (user) => user.counter("tickets:may").set(3));
    await expect(ran).rejects.toThrow("data: 3");
  });
});

test("the program of the guide to budgets prints what it says, as a user with prefixes on five shards", async () => {
  const page = readFileSync(path.join(directory, "budgets.md"), "utf8");
  const program = [...page.matchAll(/^```ts\n(.*?)^```/gms)].map(([, block]) => block).join("");
  const { port, token, adminToken } = await openSecuredShards(prefixesIn(page), new NoonClock(), ["credit:", "use:"]);
  const admin = await connect(`quipu://:${adminToken}@127.0.0.1:${port}`);
  afterTest(() => admin.close());
  const user = await connect(`quipu://shop:${token}@127.0.0.1:${port}`);
  const client = Object.assign(user, { setRule: admin.setRule.bind(admin) });
  afterTest(() => client.close());
  const printed: string[] = [];
  const console = { log: (...values: readonly unknown[]) => printed.push(format(...values)) };
  await runProgram(program, { console, QuipuError, connect: () => client });
  const comments = program.matchAll(/^(?:.*console\.log.*; )?\/\/ (.*)$/gm);
  expect(printed).toEqual([...comments].map(([, line]) => line));
});
