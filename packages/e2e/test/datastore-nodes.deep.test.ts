/** The nodes of a cluster in a real datastore come and go under load, and so does the database. Callers see no error. */
import { postgresMissing, startPostgres } from "@quipu/processes";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { describe, expect, onTestFinished, test } from "vitest";
import { admin, Books, Nodes, timeoutMs, warningsOf } from "./datastore-processes.ts";
import { testInEach, untilTestEnds } from "./datastore-services.ts";

/** Starts n1 and n2 with three shards, and the load. */
async function twoNodes(url: string, places: number): Promise<{ readonly nodes: Nodes; readonly books: Books }> {
  const nodes = await Nodes.create(url, places, ["--shards", "3"]);
  const books = await Books.open(nodes);
  await nodes.start("n2");
  await nodes.untilReady("n1", "n2");
  await books.goOn();
  return { nodes, books };
}

testInEach("either of two nodes may die, and a node that wakes after it was replaced rejoins", async (service) => {
  const { nodes, books } = await twoNodes(service.urlOf("shop"), 5);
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
  const connection = await RawConnection.open(paused.respPort);
  onTestFinished(() => connection.close());
  await connection.ask("AUTH", admin.QUIPU_TOKEN);
  expect(await connection.ask("SET", "kept:price", "1")).toBe("OK");
  paused.signal("SIGSTOP");
  await nodes.start("n5");
  await nodes.untilReady("n4", "n5");
  await (await nodes.connect()).counter("kept:price").set(2n);
  await books.goOn();
  // This request is the first thing that the node sees. It may refuse it, but must not answer from its old state.
  const price = connection.ask("GET", "kept:price").catch(() => undefined);
  paused.signal("SIGCONT");
  expect(await price).not.toBe("1");
  await nodes.untilReady("n4", "n5", "n3");
  expect(paused).toMatchObject({ pid, isRunning: true, log: expect.stringContaining("will rejoin its cluster") });
  expect((await nodes.status("n3")).node).not.toBe(node);
  for (const name of ["n4", "n5"]) expect(await nodes.server(name).stop("SIGTERM")).toMatchObject({ code: 0 });
  await books.check();
});

describe.skipIf(postgresMissing() !== undefined)("a cluster in PostgreSQL", { timeout: 4 * timeoutMs }, () => {
  test("goes on while all its nodes are replaced, and none of them warns", async () => {
    const { nodes, books } = await twoNodes((await untilTestEnds(startPostgres())).endpoints[0] ?? "", 4);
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
    const warnings = ["n1", "n2", "n3", "n4"].flatMap((name) => warningsOf(nodes.server(name)));
    expect(warnings, warnings.join("\n")).toEqual([]);
  });

  test("waits while the database is away, evicts nobody, and goes on with its promoted standby", async () => {
    const postgres = await untilTestEnds(startPostgres({ hasReplica: true }));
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
