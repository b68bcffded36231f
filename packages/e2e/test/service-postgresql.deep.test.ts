/**
 * A cluster in a real PostgreSQL: either side is killed under load, rights are taken away, and data is lost.
 */
import path from "node:path";
import type { ChildServer } from "@quipu/connectors/local-cluster/local-cluster";
import { type Postgres, postgresMissing, startPostgres } from "@quipu/processes";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import pg from "pg";
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { ask, eventually, Load, startInDatastore, statusOf } from "./service-processes.ts";

describe.skipIf(postgresMissing() !== undefined)("the nodes of a cluster in PostgreSQL", { timeout: 120_000 }, () => {
  const root = temporaryDirectory();
  const servers: ChildServer[] = [];
  let postgres: Postgres;
  let one: ChildServer;
  let two: ChildServer;

  async function start(name: string): Promise<ChildServer> {
    const server = await startInDatastore(path.join(root, name), postgres.endpoints[0] ?? "");
    servers.push(server);
    return server;
  }

  beforeAll(async () => {
    postgres = await startPostgres();
    [one, two] = await Promise.all([start("one"), start("two")]);
  }, 120_000);

  afterAll(async () => {
    for (const server of servers) server.killNow();
    await postgres?.stop();
  });

  test("each node returns changes that the other acknowledged, and has its own number", async () => {
    for (let count = 1; count <= 6; count += 2) {
      expect(await ask(one, "INCR", "handlers")).toBe(count);
      expect(await ask(two, "INCR", "handlers")).toBe(count + 1);
      expect(await ask(one, "GET", "handlers")).toBe(String(count + 1));
    }
    const numbers = [(await statusOf(one)).node, (await statusOf(two)).node];
    expect(new Set(numbers)).toEqual(new Set([1, 2]));
    const { stdout } = await runCli(["status", "--endpoint", two.httpUrl]);
    expect(stdout).toMatch(/no synchronous standby .*, each write is on only one disk/);
  });

  test("counts are exact after a node is killed under load, and after PostgreSQL is", async () => {
    const loads = [new Load(one.url, "killed"), new Load(two.url, "killed")];
    await Promise.all(loads.map((load) => load.more(30)));
    await one.stop("SIGKILL");
    await loads[1]?.more(30);
    await one.restart();
    await Promise.all(loads.map((load) => load.more(30)));
    await postgres.kill(0);
    await postgres.restart(0);
    await Promise.all(loads.map((load) => load.more(30)));
    const added = await Promise.all(loads.map((load) => load.stop()));
    const sum = added.reduce((total, each) => total + each, 0);
    expect(await ask(one, "GET", "killed")).toBe(String(sum));
    expect(await ask(two, "GET", "killed")).toBe(String(sum));
  });

  test("a login or right that is taken away is shown, and the node goes on when it is back", async () => {
    const admin = new pg.Client(postgres.endpoints[0]);
    await admin.connect();
    onTestFinished(() => admin.end());
    await admin.query("CREATE ROLE guarded LOGIN; CREATE SCHEMA guarded AUTHORIZATION guarded");
    const address = (postgres.endpoints[0] ?? "").replace("postgres@", "guarded@");
    const server = await startInDatastore(path.join(root, "guarded"), `${address}?schema=guarded`);
    servers.push(server);
    expect(await ask(server, "INCR", "a")).toBe(1);
    const end = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'guarded'";
    for (const [take, give, why] of [
      ["ALTER ROLE guarded NOLOGIN", "ALTER ROLE guarded LOGIN", 'role "guarded" is not permitted to log in'],
      [
        "ALTER SCHEMA guarded OWNER TO postgres",
        "ALTER SCHEMA guarded OWNER TO guarded",
        "permission denied for schema guarded",
      ],
    ] as const) {
      await admin.query(take);
      await admin.query(end);
      await eventually("the cause in quipu status", async () => {
        const { stdout } = await runCli(["status", "--endpoint", server.httpUrl]);
        return stdout.includes(why) ? true : undefined;
      });
      expect(await ask(server, "INCR", "a")).toMatchObject({ text: expect.stringContaining(why) as string });
      await expect.poll(() => server.log, { timeout: 30_000 }).toContain(why.split('"').at(-1));
      await admin.query(give);
      await eventually("a change", async () =>
        typeof (await ask(server, "INCR", "b")) === "number" ? true : undefined,
      );
    }
    expect(await ask(server, "GET", "a")).toBe("1");
    await server.stop("SIGTERM");
  });

  test("a killed node does not serve a PostgreSQL that went back to an older state meanwhile", async () => {
    await Promise.all([one, two].map((server) => server.stop("SIGTERM")));
    await postgres.goBackAfter(async () => {
      await one.restart();
      expect(await ask(one, "SET", "promised", "1")).toBe("OK");
      await one.stop("SIGKILL");
    });
    await expect(one.restart()).rejects.toThrow(/the server has lost data/);
  });
});
