/** The guides that need a real Redis or PostgreSQL work as written, for a user with prefixes on several shards. */
import path from "node:path";
import { execFile } from "node:child_process";
import { readFileSync } from "node:fs";
import { promisify } from "node:util";
import { postgresMissing, ServerProcess, startPostgres, startRedis } from "@quipu/processes";
import { isForAdmins, prefixesIn, turnsIn } from "@quipu/testkit/fixtures/guide-page";
import { hasRedis } from "@quipu/testkit/fixtures/has-redis";
import { afterTest } from "@quipu/testkit/fixtures/resp-server";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { expect, test, vi } from "vitest";
import { quipuCommand } from "quipudb/quipu-command";
import { adminSecret, openSecured } from "@quipu/testkit/fixtures/secured-server";

const directory = temporaryDirectory();
const program = path.resolve(import.meta.dirname, "../../server/bin/quipu");
const waitMsMax = 30_000;

/** A server for the page. `ask` runs a line in a shell with `functions`, as the user unless only admins may do it. */
async function open(name: string, functions: readonly string[]) {
  const page = readFileSync(path.resolve(import.meta.dirname, "../../../docs/guides", name), "utf8");
  const server = await openSecured({ shards: 4 });
  const token = await server.add("shop", { write: prefixesIn(page) });
  const environment = { QUIPU_ENDPOINT: `quipu://127.0.0.1:${server.respPort}`, QUIPU_TOKEN: token };
  const own = [`redis() { redis-cli --no-raw -p ${server.respPort} "$@"; }`, `quipu() { ${program} "$@"; }`];
  const ask = async (command: string): Promise<string> => {
    const script = [...own, ...functions, command].join("\n");
    const used = isForAdmins(command) ? adminSecret : token;
    const env = { ...process.env, ...environment, REDISCLI_AUTH: used, QUIPU_TOKEN: used };
    return (await promisify(execFile)("bash", ["-c", script], { cwd: directory, env })).stdout.trimEnd();
  };
  const turns = turnsIn(page);
  expect(turns.length).toBeGreaterThan(9);
  return { turns, environment, ask };
}

test.skipIf(!hasRedis())("from Redis to Quipu", async () => {
  const redis = await startRedis();
  afterTest(() => redis.stop());
  const [port] = redis.ports;
  const { turns, ask } = await open("from-redis.md", [
    `old() { env -u REDISCLI_AUTH redis-cli --no-raw -p ${port} "$@"; }`,
  ]);
  const blur = (text: string): string =>
    text.replaceAll(`:${port}`, ":6379").replaceAll(/in [\d.]+ s \([\d,]+\/s\)/g, "in TIME");
  for (const { command, reply } of turns) {
    expect(blur(await ask(command.replaceAll(":6379", `:${port}`))), command).toBe(blur(reply));
  }
});

test.skipIf(postgresMissing() !== undefined)("orders in PostgreSQL", async () => {
  const postgres = await startPostgres();
  afterTest(() => postgres.stop());
  const address = `postgresql://postgres@127.0.0.1:${postgres.ports[0]}/postgres`;
  const { turns, environment, ask } = await open("orders-in-postgresql.md", [`sql() { psql -qAtX ${address} "$@"; }`]);
  for (const words of [["outbox"], ["changes", "--prefix", "stock:"]]) {
    const runner = new ServerProcess({
      ...{ name: `quipu ${words[0]}`, program: quipuCommand, environment },
      arguments: [...words, address, "--create"],
    });
    afterTest(() => runner.stop("SIGKILL"));
    await runner.untilReady(() => runner.stdout.includes("is ready"), waitMsMax);
  }
  for (const { command, reply } of turns) {
    const check = async (): Promise<void> => expect(await ask(command), command).toBe(reply);
    // Counters and rows follow some milliseconds later.
    await (/^(redis GET|sql -c "SELECT) /.test(command) ? vi.waitFor(check, waitMsMax) : check());
  }
});
