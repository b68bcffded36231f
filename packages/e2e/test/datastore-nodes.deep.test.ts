/** The nodes of a cluster in a real PostgreSQL come and go under load, and so does the database. Callers see no error. */
import { type Postgres, postgresMissing, type PostgresOptions, startPostgres } from "@quipu/processes";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { describe, expect, onTestFinished, test } from "vitest";
import { admin, Books, Nodes, timeoutMs, warningsOf } from "./datastore-processes.ts";

async function started(options?: PostgresOptions): Promise<Postgres> {
  const postgres = await startPostgres(options);
  onTestFinished(() => postgres.stop());
  return postgres;
}

/** Starts n1 and n2 with three shards, and the load. */
async function twoNodes(url: string, places: number): Promise<{ readonly nodes: Nodes; readonly books: Books }> {
  const nodes = await Nodes.create(url, places, ["--shards", "3"]);
  const books = await Books.open(nodes);
  await nodes.start("n2");
  await nodes.untilReady("n1", "n2");
  await books.goOn();
  return { nodes, books };
}

describe.skipIf(postgresMissing() !== undefined)("a cluster in PostgreSQL", { timeout: 4 * timeoutMs }, () => {
  test("goes on while all its nodes are replaced, and none of them warns", async () => {
    const { nodes, books } = await twoNodes((await started()).endpoints[0] ?? "", 4);
    for (const [old, next] of [
      ["n1", "n3"],
      ["n2", "n4"],
    ] as const) {
      await nodes.start(next);
      await books.goOn();
      expect(await nodes.server(old).stop("SIGTERM")).toMatchObject({ code: 0 });
      await books.goOn();
    }
    await nodes.untilReady("n3", "n4");
    await books.check();
    await Promise.all(["n3", "n4"].map((name) => nodes.server(name).stop("SIGINT")));
    expect(["n1", "n2", "n3", "n4"].flatMap((name) => warningsOf(nodes.server(name)))).toEqual([]);
  });

  test("survives the death of either of two nodes, and a node that wakes after its eviction rejoins", async () => {
    const { nodes, books } = await twoNodes((await started()).endpoints[0] ?? "", 4);
    // First the younger node, and then the older one, which leads the cluster.
    await nodes.lose("n2");
    await books.goOn();
    await nodes.start("n3");
    await nodes.until((cluster) => cluster.nodes.some(({ name, isReady }) => name === "n3" && isReady));
    await nodes.lose("n1");
    await books.goOn();
    await nodes.start("n4");
    await nodes.untilReady("n3", "n4");

    const paused = nodes.server("n3");
    const [{ pid }, { node }] = [paused, await nodes.status("n3")];
    paused.signal("SIGSTOP");
    await nodes.untilReady("n4");
    await books.goOn();
    paused.signal("SIGCONT");
    await nodes.untilReady("n4", "n3");
    expect(paused).toMatchObject({ pid, isRunning: true, log: expect.stringContaining("rejoins its cluster") });
    expect((await nodes.status("n3")).node).not.toBe(node);
    expect(await nodes.server("n4").stop("SIGTERM")).toMatchObject({ code: 0 });
    await books.check();
  });

  test("waits while the database is away, evicts nobody, and goes on with its promoted standby", async () => {
    const postgres = await started({ hasReplica: true });
    const hosts = postgres.endpoints.map((each) => new URL(each).host);
    const { nodes, books } = await twoNodes(`postgres://postgres@${hosts.join(",")}/postgres`, 2);
    const members = async (): Promise<unknown> =>
      (await nodes.untilReady("n1", "n2")).nodes.map(({ member }) => member);
    const before = await members();
    await postgres.kill(0);
    await nodes.until(({ waitingFor }) => waitingFor !== null);
    expect((await fetch(`${nodes.endpoint}/readyz`)).status).toBe(503);
    const { code, stdout } = await runCli(["status", "--endpoint", nodes.endpoint], admin);
    expect([code, stdout.split("\n")[0]]).toEqual([1, expect.stringContaining(hosts[0] ?? "")]);
    await postgres.promote();
    await books.goOn();
    expect(await members()).toEqual(before);
    await books.check();
  });
});
