/** Standbys that are killed or promoted, and servers that are rolled back to an older state. */
import { type Clock, lsn, type QuipuError, SeededRandom } from "@quipu/core";
import { externalEngine, type Loglet, type Mark, type MarkStore } from "@quipu/log";
import { type Postgres, postgresMissing, type PostgresOptions, startPostgres } from "@quipu/processes";
import { describe, expect, onTestFinished, test } from "vitest";
import { ask, bytes, clock, makeNode, type Node, textsOf, type NodeOptions } from "./harness.ts";

/** An in-memory version of the marks that a data directory stores. */
function marksInMemory(): MarkStore {
  const marks = new Map<string, Mark>();
  return {
    load: (log) => marks.get(log),
    keep: (log, mark) => void marks.set(log, mark),
    remove: (log) => void marks.delete(log),
    close: () => undefined,
  };
}

async function start(options: PostgresOptions): Promise<Postgres> {
  const servers = await startPostgres(options);
  onTestFinished(() => servers.stop());
  return servers;
}

function open(servers: Postgres, options: Partial<NodeOptions> = {}, onDamage?: (error: QuipuError) => void): Node {
  const node = makeNode({ endpoints: servers.endpoints, requestTimeoutMs: 1_000, ...options }, onDamage);
  onTestFinished(() => node.service.close());
  return node;
}

const lost = /the server has lost data: this node knows batch \d+ of log \w+, and the server has/;

describe.skipIf(postgresMissing() !== undefined)("postgresql that fails", { timeout: 120_000 }, () => {
  test("without its standby, nothing is acknowledged, and few connections wait; with it, the log continues", async () => {
    const servers = await start({ hasReplica: true });
    const [primary = ""] = servers.endpoints;
    const { engine, service } = open(servers);
    const log = await engine.open(await engine.prepare());
    await log.append([bytes("before")]);
    expect(service.isReplicated).toBe(true);
    await servers.kill(1);
    await expect(log.append([bytes("without")])).rejects.toMatchObject({ code: "LOG_APPEND_UNKNOWN" });
    await expect(log.tail()).rejects.toMatchObject({ code: "NOQUORUM" });
    const [row] = await ask(
      primary,
      "SELECT count(*)::int AS waiting FROM pg_stat_activity WHERE application_name = 'quipu'",
    );
    expect(row?.["waiting"]).toBeLessThanOrEqual(4);
    await servers.restart(1);
    await log.append([bytes("after")]);
    const texts = await textsOf(log);
    expect([
      ["before", "after"],
      ["before", "without", "after"],
    ]).toContainEqual(texts);
  });

  test("a standby that refuses the login is passed over, and the primary is used again after its restart", async () => {
    const servers = await start({ hasReplica: true, isAsynchronous: true });
    const [primary = "", standby = ""] = servers.endpoints;
    const { service } = open(servers, { endpoints: [primary, standby.replace("postgres@", "nobody@")] });
    await service.registers.compareAndSet("r", 0, bytes("x"));
    await servers.kill(0);
    for (let i = 0; i < 3; i++) {
      const refused = service.registers.compareAndSet("r", 1, bytes("y"));
      await expect(refused).rejects.toMatchObject({ code: "NOQUORUM" });
      await expect(refused).rejects.toThrow(/role "nobody" does not exist/);
    }
    await servers.restart(0);
    expect(await service.registers.compareAndSet("r", 1, bytes("y"))).toBe(true);
    // Both servers are reachable, so waiting would not help.
    const wrong = open(servers, { endpoints: [primary.replace("postgres@", "nobody@"), standby] });
    await expect(wrong.service.registers.get("r")).rejects.toMatchObject({ code: "INVALID_CONFIGURATION" });
  });

  test("a standby with everything takes over, and the log continues there", async () => {
    const servers = await start({ hasReplica: true });
    const { engine } = open(servers);
    const log = await engine.open(await engine.prepare());
    const acknowledged: string[] = [];
    for (let i = 0; i < 50; i++) {
      await log.append([bytes(`${i}`)]);
      acknowledged.push(`${i}`);
    }
    await servers.kill(0);
    await servers.promote();
    await log.append([bytes("there")]);
    expect(await textsOf(log)).toEqual([...acknowledged, "there"]);
  });

  test("after two minutes without a primary, a writer and a reader go on by themselves", async () => {
    const servers = await start({ hasReplica: true });
    const fast: Clock = {
      ...clock,
      monotonicMs: () => 100 * clock.monotonicMs(),
      setTimer: (delayMs, callback) => clock.setTimer(delayMs / 100, callback),
    };
    const parameters = await open(servers).engine.prepare();
    const openLog = async (seed: number): Promise<Loglet> => {
      const options = { clock: fast, random: new SeededRandom(seed), settings: { pollMs: 1000 } };
      const log = await externalEngine({ service: open(servers).service, ...options }).open(parameters);
      onTestFinished(() => log.close());
      return log;
    };
    const [writer, reader] = [await openLog(1), await openLog(2)];
    const delivered = new Promise((resolve) => reader.read(lsn(1), resolve));
    await servers.kill(0);
    for (const untilMs = fast.monotonicMs() + 120_000; fast.monotonicMs() < untilMs;) {
      await expect(writer.append([bytes("during")])).rejects.toThrow(/postgresql/);
    }
    await servers.promote();
    while ((await writer.append([bytes("after")]).catch(() => undefined)) === undefined);
    expect(await delivered).toMatchObject({ type: "records" });
    expect(await textsOf(await open(servers).engine.open(parameters))).toContain("after");
  });

  test("a standby that lacks acknowledged changes is refused, also after a restart of the node", async () => {
    const servers = await start({ hasReplica: true, isAsynchronous: true });
    const marks = marksInMemory();
    let tell: (message: string) => void = () => undefined;
    const damage = new Promise<string>((resolve) => (tell = resolve));
    const node = open(servers, { marks }, ({ message }) => tell(message));
    const parameters = await node.engine.prepare();
    const log = await node.engine.open(parameters);
    await log.append([bytes("on both")]);
    expect(node.service.isReplicated).toBe(false);
    await untilCopied(servers);
    await servers.kill(1);
    await log.append([bytes("on the primary")]);
    await servers.kill(0);
    await servers.restart(1);
    await servers.promote();
    await expect(untilRefused(log)).resolves.toMatch(lost);
    expect(await damage).toMatch(lost);

    await expect(open(servers, { marks }).engine.open(parameters)).rejects.toMatchObject({ code: "LOG_CORRUPT" });
    // A node that never saw the log accepts its current content.
    expect(await textsOf(await open(servers).engine.open(parameters))).toEqual(["on both"]);
  });

  test("a restored server is refused, even if others have written more than was lost", async () => {
    const servers = await start({});
    const marks = marksInMemory();
    const first = open(servers, { marks });
    const parameters = await first.engine.prepare();
    await (await first.engine.open(parameters)).append([bytes("kept")]);
    await first.service.close();
    await servers.goBackAfter(async () => {
      const second = open(servers, { marks });
      await (await second.engine.open(parameters)).append([bytes("lost")]);
      await second.service.close();
    });
    const other = await open(servers).engine.open(parameters);
    for (const text of ["x", "y", "z"]) await other.append([bytes(text)]);
    const refused = open(servers, { marks }).engine.open(parameters);
    await expect(refused).rejects.toMatchObject({ code: "LOG_CORRUPT" });
    await expect(refused).rejects.toThrow(/has a different batch with that number/);
  });

  test("a commit whose wait for the standby was cancelled is not acknowledged", async () => {
    const servers = await start({ hasReplica: true });
    const [primary = ""] = servers.endpoints;
    // Without further settings, the server would not even say that the wait was cancelled.
    await ask(primary, "ALTER ROLE postgres SET client_min_messages = error");
    const { service } = open(servers, { requestTimeoutMs: 30_000 });
    await service.createLog("a");
    const log = await service.openLog("a");
    const head = await log.head();
    await servers.kill(1);
    const appended = log.append(head, bytes("x"), head.tail);
    appended.catch(() => undefined);
    const waiting =
      "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query LIKE '%append(%'";
    while ((await ask(primary, waiting)).length === 0);
    await expect(appended).rejects.toMatchObject({ code: "LOG_APPEND_UNKNOWN" });
    // Other clients can see the row, but the log does not return it before the standby has it.
    const read = log.read(1, 100);
    read.catch(() => undefined);
    while ((await ask(primary, "SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep'")).length === 0);
    await servers.restart(1);
    expect(await read).toHaveLength(1);
  });
});

async function untilCopied({ endpoints: [primary = "", replica = ""] }: Postgres): Promise<void> {
  const [row] = await ask(primary, "SELECT pg_current_wal_flush_lsn()::text AS position");
  const text = `SELECT pg_last_wal_replay_lsn() >= '${String(row?.["position"])}'::pg_lsn AS done`;
  while ((await ask(replica, text))[0]?.["done"] !== true);
}

/** The message of the error with which the log ends. */
async function untilRefused(log: Loglet): Promise<string> {
  for (;;) {
    const error = await log.append([bytes("x")]).catch((reason: unknown) => reason as QuipuError);
    if ("code" in error && error.code === "LOG_CORRUPT") return error.message;
    if (!("code" in error)) return "the append succeeded";
  }
}
