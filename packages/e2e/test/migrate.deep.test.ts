/** `npm run migrate` moves what the real builds before 1.0.0 have written. The first run builds them, which takes minutes. */
import { execFile } from "node:child_process";
import { cpSync, existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import path from "node:path";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import {
  etcdMissing,
  freePort,
  freePorts,
  type LocalService,
  postgresMissing,
  ServerProcess,
  startEtcd,
  startPostgres,
  startZooKeeper,
  zooKeeperMissing,
} from "@quipu/processes";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { Redis } from "ioredis";
import { quipuCommand } from "quipudb/quipu-command";
import { assert, beforeAll, describe, expect, onTestFinished, test, vi } from "vitest";
import { footprintOf } from "./early-builds/footprint.ts";
import { type Commit, commits, requestsOf } from "./early-builds/requests.ts";

const repository = path.resolve(import.meta.dirname, "../../..");
const root = temporaryDirectory();
const secret = "a-secret-for-the-admin-and-the-cluster";
const secretFile = path.join(root, "secret");
writeFileSync(secretFile, secret, { mode: 0o600 });

/** The `quipu` of each old build. */
const commands = new Map<Commit, string | undefined>();
const commandOf = (commit: Commit): string => commands.get(commit) as string;

type Ask = (lines: readonly string[], token?: string) => Promise<readonly (readonly [string, unknown])[]>;

interface Server {
  readonly process: ServerProcess;
  readonly endpoint: string;
  readonly ask: Ask;
}

function run(program: string, words: readonly string[]): Promise<{ readonly code: unknown; readonly output: string }> {
  return new Promise((resolve) => {
    execFile(
      program,
      words,
      { cwd: repository, env: { ...process.env, QUIPU_TOKEN: secret } },
      (error, stdout, stderr) => resolve({ code: error?.code ?? 0, output: stdout + stderr }),
    );
  });
}

async function succeed(program: string, words: readonly string[]): Promise<string> {
  const { code, output } = await run(program, words);
  expect(code, output).toBe(0);
  return output;
}

const migration = (...words: readonly string[]) =>
  [process.execPath, ["--import", "tsx", "scripts/migrate.ts", ...words]] as const;

async function start(commit: Commit | "today", data: string, flags: readonly string[] = []): Promise<Server> {
  const [resp, http, cluster] = (await freePorts(3)).map(String) as [string, string, string];
  const ports = ["--resp-port", resp, "--http-port", http, "--cluster-port", cluster];
  const hasUsers = commit !== "f026acd";
  const server = new ServerProcess({
    name: `${commit} in ${data}`,
    program: commit === "today" ? quipuCommand : commandOf(commit),
    arguments: ["start", "--data", data, ...ports, ...(hasUsers ? ["--admin-secret-file", secretFile] : []), ...flags],
  });
  onTestFinished(async () => void (await server.stop("SIGKILL")));
  await server.untilReady(() => server.stdout.includes("is ready"), 120_000);
  const ask: Ask = async (lines, password = hasUsers ? secret : undefined) => {
    const client = new Redis({
      port: Number(resp),
      host: "127.0.0.1",
      stringNumbers: true,
      protocol: 2,
      retryStrategy: () => null,
      ...(password && { password }),
    });
    // Each call reports a lost connection.
    client.on("error", () => undefined);
    const replies: [string, unknown][] = [];
    for (const line of lines) {
      const [name = "", ...words] = line.split(" ");
      // The texts of errors have changed.
      replies.push([
        line.slice(0, 80),
        await client.call(name, ...words).catch((error: Error) => error.message.split(" ")[0]),
      ]);
    }
    client.disconnect();
    return replies;
  };
  return { process: server, endpoint: `http://127.0.0.1:${http}`, ask };
}

/** Returns the replies to requests over HTTP, without the versions and positions. */
async function overHttp({ endpoint }: Server): Promise<readonly unknown[]> {
  const operations = [
    { type: "add", key: "{web}:a", delta: "-3" },
    { type: "add", key: "{web}:b", delta: "3" },
  ];
  const requests = {
    "counters/web:add": { delta: "5" },
    "counters/web:addWithin": { delta: "1", max: "9" },
    transactions: { operations },
  };
  const replies = [];
  for (const [route, body] of Object.entries(requests)) {
    const headers = { "content-type": "application/json", "idempotency-key": route, authorization: `Bearer ${secret}` };
    const reply = await fetch(`${endpoint}/v1/${route}`, { method: "POST", headers, body: JSON.stringify(body) });
    replies.push([reply.status, (await reply.text()).match(/"value":"[^"]*"/g)]);
  }
  return replies;
}

/** Fills an old server. Returns the check that a migration has the same, except for the replies that may be lost. */
async function fill(
  commit: Commit,
  old: Server,
): Promise<(data: string, mayBeLost?: (line: string) => boolean) => Promise<void>> {
  const { setup, changes, logged, questions, sequel } = requestsOf(commit);
  const isLater = commit !== "f026acd";
  const added = isLater
    ? await succeed(commandOf(commit), [
        "user",
        "add",
        "shop",
        "--write",
        "own",
        "--endpoint",
        old.endpoint,
        "--output",
        "json",
      ])
    : "{}";
  const { token } = JSON.parse(added) as { token?: string };
  const scripts = isLater ? await old.ask(["SCRIPT LOAD return(7)"]) : [];
  const [[, [session]]] = (await old.ask(["Q.SESSION"], token)) as [[string, [string]]];
  const batch = [`Q.BATCH ${session} 1 1 ADD own:batch 1`];
  const prepared = [...(await old.ask(setup)), ...(await old.ask(batch, token))];
  const first = await old.ask(changes);
  const firstLogged = await old.ask(logged);
  const errors = [...prepared, ...first, ...firstLogged].filter(
    ([, reply]) => typeof reply === "string" && /^(?!OK)[A-Z]+$/.test(reply),
  );
  expect(errors).toEqual([["Q.ONCE refused DECRBY seats 9", "OUTOFBOUNDS"]]);
  const ofUser = ["Q.ONCE own INCR own", "GET own", "GET own:batch", "GET a"];
  const own = await old.ask(ofUser, token);
  const web = isLater ? await overHttp(old) : [];
  const asked = [...questions, ...scripts.map(([, hash]) => `EVALSHA ${String(hash)} 0`), "DBSIZE"];
  const answers = await old.ask(asked);
  return async (data, mayBeLost = () => false) => {
    const today = await start("today", data);
    expect.soft(await today.ask(changes)).toEqual(first);
    const again = await today.ask(logged);
    const isLost = (at: number): boolean =>
      mayBeLost(logged[at] as string) && ["IDEMPOTENCYMISMATCH", "INDOUBT"].includes(String(again[at]?.[1]));
    expect.soft(again.filter((_, at) => !isLost(at))).toEqual(firstLogged.filter((_, at) => !isLost(at)));
    expect.soft(await today.ask(batch, token)).toEqual([[batch[0]?.slice(0, 80), "SESSIONEXPIRED"]]);
    expect.soft(await today.ask(ofUser, token)).toEqual(own);
    if (isLater) expect.soft(await overHttp(today)).toEqual(web);
    expect.soft(await today.ask(asked)).toEqual(answers);
    expect.soft(Object.fromEntries(await today.ask(Object.keys(sequel)))).toEqual(sequel);
    if (isLater) expect.soft(Number((await today.ask(["Q.LOCK door 1000"]))[0]?.[1])).toBeGreaterThan(2 ** 40);
    await today.process.stop("SIGKILL");
  };
}

/** Runs a migration that must succeed and leave its sources as they are. */
async function migrate(sources: readonly string[], data: string, ...flags: readonly string[]): Promise<string> {
  const before = sources.map(footprintOf);
  const [old = "", ...others] = sources;
  const output = await succeed(...migration(old, data, ...others.flatMap((each) => ["--also", each]), ...flags));
  expect(sources.map(footprintOf)).toEqual(before);
  return output;
}

async function expectRefusal(text: string, old: string, data: string, ...flags: readonly string[]): Promise<void> {
  expect(await run(...migration(old, data, ...flags))).toEqual({ code: 1, output: expect.stringContaining(text) });
  expect([existsSync(data), existsSync(`${data}.jsonl`)]).toEqual([false, false]);
}

/** Returns the time of an export, and how long an import lets the hold "cart" last. */
function holdIn(file: string): { readonly atMs: number; readonly leftMs: number } {
  const exported = readFileSync(file, "utf8");
  const timeOf = (pattern: RegExp): number => Number(pattern.exec(exported)?.[1]);
  const atMs = timeOf(/"atMs":(\d+)/);
  return { atMs, leftMs: timeOf(/"type":"hold","key":"cart".*?"expiresAtMs":(\d+)/) - atMs };
}

function directories(): (name: string) => string {
  const directory = mkdtempSync(path.join(root, "case-"));
  return (name) => path.join(directory, name);
}

/** In f026acd, only a cell could have shards. */
async function soleNode(): Promise<readonly string[]> {
  return [
    "--cell-peers",
    `n0=127.0.0.1:${await freePort()}`,
    "--cell-secret-file",
    secretFile,
    "--name",
    "n0",
    "--shards",
    "3",
  ];
}

/** Makes f026acd publish a snapshot in its service, which it does within 2 s after 8 MiB of records. */
async function causeSnapshot(old: Server): Promise<void> {
  const line = `DEL ${Array.from({ length: 500 }, (_, at) => String(at).padEnd(500, "x")).join(" ")}`;
  expect(await old.ask(Array<string>(36).fill(line))).toEqual(Array(36).fill([line.slice(0, 80), "0"]));
  await sleep(5_000);
}

beforeAll(async () => {
  // For npm: see scripts/test/global-setup.ts.
  vi.stubEnv("NODE_EXTRA_CA_CERTS", process.env["TEST_REGISTRY_CA_CERTS"]);
  for (const commit of commits) {
    const output = await succeed(...migration("--build", commit));
    commands.set(commit, /^\/.*quipu$/m.exec(output)?.[0]);
  }
  vi.unstubAllEnvs();
}, 30 * 60_000);

describe.each(commits)("%s", (commit) => {
  test("a killed server", async () => {
    const at = directories();
    const old = await start(commit, at("old"));
    const check = await fill(commit, old);
    await expectRefusal("Stop that server first", at("old"), at("new"));
    await old.process.stop("SIGKILL");
    const lock = readFileSync(at("old/lock"), "utf8");
    writeFileSync(at("old/lock"), JSON.stringify({ ...JSON.parse(lock), host: "container" }));
    await expectRefusal("a server on container has not released", at("old"), at("new"));
    writeFileSync(at("old/lock"), lock);
    const output = await migrate([at("old")], at("new"));
    expect(output.includes("set a login again")).toBe(commit !== "5c64e61b");
    expect(output.includes("These users lack it: shop")).toBe(commit === "26efaf5e");
    if (commit !== "f026acd") {
      const unprotected = run("timeout", ["60", quipuCommand, "start", "--data", at("new"), "--resp-port", "0"]);
      expect((await unprotected).output).toContain("clients must log in");
    }
    await check(at("new"));
  });

  test("three killed nodes with three shards, of which one has missed the last changes", async () => {
    const at = directories();
    const word = commit === "5c64e61b" ? "cluster" : "cell";
    const peers = (await freePorts(3)).map((port, index) => `n${index}=127.0.0.1:${port}`).join(",");
    const flags = [`--${word}-peers`, peers, `--${word}-secret-file`, secretFile, "--shards", "3"];
    const names = ["n0", "n1", "n2"];
    const nodes = await Promise.all(names.map((name) => start(commit, at(name), [...flags, "--name", name])));
    const [behind, ...others] = nodes as [Server, Server, Server];
    await behind.process.stop("SIGKILL");
    // Each of the three shards has a leader when all these keys can be written.
    await expect
      .poll(() => others[0].ask(["DEL a", "DEL b", "DEL c"]), { timeout: 60_000 })
      .toEqual(["a", "b", "c"].map((key) => [`DEL ${key}`, "0"]));
    const check = await fill(commit, others[0]);
    await Promise.all(others.map((node) => node.process.stop("SIGKILL")));
    await expectRefusal("--also DIR", at("n1"), at("new"));
    await migrate(names.map(at), at("new"));
    // No log has the whole request of a settlement over shards.
    await check(at("new"), (line) => /Q\.SETTLE \w+ ADD/.test(line));
  });

  test("a server that is killed in the middle of transactions over shards", async () => {
    const at = directories();
    const old = await start(commit, at("old"), commit === "f026acd" ? await soleNode() : ["--shards", "3"]);
    const transfers = Array.from({ length: 20 }, (_, client) =>
      Array.from({ length: 40 }, (_, turn) => {
        const protocol = client % 2 === 0 ? "2PC" : "3PC";
        return `Q.ONCE ${client}-${turn} Q.TRANSACTION PROTOCOL ${protocol} ADD a -1 ADD b 1`;
      }),
    );
    const sent = Promise.all(transfers.map((lines) => old.ask(lines)));
    const moved = async () => Number((await old.ask(["GET b"]))[0]?.[1]);
    await expect.poll(moved, { timeout: 60_000, interval: 5 }).toBeGreaterThan(40);
    await old.process.stop("SIGKILL");
    const acknowledged = (await sent).flat().filter(([, reply]) => Array.isArray(reply));
    await migrate([at("old")], at("new"));
    const today = await start("today", at("new"));
    const retried = new Map((await Promise.all(transfers.map((lines) => today.ask(lines)))).flat());
    expect(acknowledged.map(([line]) => [line, retried.get(line)])).toEqual(acknowledged);
    expect(await today.ask(["MGET a b"])).toEqual([["MGET a b", ["-800", "800"]]]);
  });

  test.runIf(commit !== "f026acd")("an encrypted backup of three shards", async () => {
    const at = directories();
    const old = await start(commit, at("old"), ["--shards", "3"]);
    const check = await fill(commit, old);
    writeFileSync(at("key"), "ab".repeat(32), { mode: 0o600 });
    await succeed(commandOf(commit), [
      "backup",
      "create",
      "--to",
      at("backups"),
      "--key-file",
      at("key"),
      "--endpoint",
      old.endpoint,
    ]);
    await old.process.stop("SIGKILL");
    await expectRefusal("--key-file", at("backups"), at("new"));
    expect(await migrate([at("backups")], at("new"), "--key-file", at("key"))).toMatch(/invoice\s+41\s+1,?041/);
    // A hold gets the time that it had left, whatever the age of the backup.
    expect(holdIn(at("new.jsonl")).leftMs).toBeLessThanOrEqual(6_000_000);
    await check(at("new"), () => true);
  });

  test.runIf(commit !== "f026acd")("a directory that was restored and never started", async () => {
    const at = directories();
    const old = await start(commit, at("old"));
    await old.ask(["SET stock 5", "Q.HOLD cart 6000000 ADD stock -2"]);
    await succeed(commandOf(commit), ["backup", "create", "--to", at("backups"), "--endpoint", old.endpoint]);
    await old.process.stop("SIGKILL");
    await sleep(5_000);
    await succeed(commandOf(commit), ["restore", "--from", at("backups"), "--data", at("restored")]);
    const restoredByMs = Date.now();
    await migrate([at("restored")], at("new"));
    // The hold neither gains the time before the restore, nor loses the time after it.
    const { atMs, leftMs } = holdIn(at("new.jsonl"));
    expect(leftMs).toBeLessThanOrEqual(6_000_000);
    expect(atMs).toBeLessThanOrEqual(restoredByMs);
  });

  test.runIf(commit !== "f026acd")("a server whose shards have split and, where that exists, merged", async () => {
    const at = directories();
    const old = await start(commit, at("old"));
    const check = await fill(commit, old);
    const changes = ["split 0", "split 0", "split 1", ...(commit === "5c64e61b" ? ["merge 2 --into 1"] : [])];
    for (const change of changes)
      await succeed(commandOf(commit), ["shards", ...change.split(" "), "--endpoint", old.endpoint]);
    await old.process.stop("SIGKILL");
    await migrate([at("old")], at("new"));
    await check(at("new"));
  });

  test.runIf(commit !== "f026acd")("a standby, at its end and at an earlier moment", async () => {
    const at = directories();
    const old = await start(commit, at("old"));
    const follows = [commit === "5c64e61b" ? "--standby-of" : "--replica-of", old.endpoint];
    const standby = await start(commit, at("standby"), follows);
    const pay = async (id: string, total: string): Promise<void> => {
      await old.ask([`Q.ONCE ${id} INCR paid`]);
      await expect.poll(() => standby.ask(["GET paid"]), { timeout: 60_000 }).toEqual([["GET paid", total]]);
    };
    await pay("first", "1");
    await sleep(2_000);
    const between = new Date().toISOString();
    await sleep(2_000);
    await pay("second", "2");
    await sleep(2_000);
    await expectRefusal("Stop that server first", at("standby"), at("new"));
    await standby.process.stop("SIGTERM");
    await old.process.stop("SIGKILL");

    const before = footprintOf(at("standby"));
    const words = ["start", "--data", at("standby"), "--resp-port", "0", "--standby-of", old.endpoint];
    expect((await run("timeout", ["60", quipuCommand, ...words])).output).toContain("from a build before Quipu 1.0.0");
    expect(footprintOf(at("standby"))).toEqual(before);

    expect(await migrate([at("standby")], at("new"))).toContain("may lack the last changes");
    await migrate([at("standby")], at("earlier"), "--at", between);
    const lines = ["GET paid", "Q.ONCE first INCR paid", "Q.ONCE second INCR paid", "GET paid"];
    const repliesOf = async (data: string) => (await (await start("today", data)).ask(lines)).map(([, reply]) => reply);
    expect(await repliesOf(at("new"))).toEqual(["2", "1", "2", "2"]);
    expect(await repliesOf(at("earlier"))).toEqual(["1", "1", "2", "2"]);
  });
});

test("a longer log that contradicts the checkpoint of another node stops the migration", async () => {
  const at = directories();
  const peers = (await freePorts(2)).map((port, index) => `n${index}=127.0.0.1:${port}`).join(",");
  const flags = ["--cell-peers", peers, "--cell-secret-file", secretFile];
  /** Resolves to true if n0 has written a checkpoint since the first of the changes. */
  const serve = async (folder: string, changes: number, signal: NodeJS.Signals): Promise<boolean> => {
    const nodes = await Promise.all(
      ["n0", "n1"].map((name) => start("26efaf5e", at(`${folder}/${name}`), [...flags, "--name", name])),
    );
    const before = footprintOf(at(`${folder}/n0/store`)).join();
    await nodes[0]?.ask(Array<string>(changes).fill(`INCR ${folder}`));
    await Promise.all(nodes.map((node) => node.process.stop(signal)));
    return footprintOf(at(`${folder}/n0/store`)).join() !== before;
  };
  // Two futures of one cluster. One stands for the records of a deposed leader, which are in no checkpoint.
  await serve("true", 1, "SIGTERM");
  do {
    rmSync(at("deposed"), { recursive: true, force: true });
    cpSync(at("true"), at("deposed"), { recursive: true });
  } while (await serve("deposed", 50, "SIGKILL"));
  expect(await serve("true", 10, "SIGTERM")).toBe(true);
  await expectRefusal("all changes of shard 0", at("deposed/n0"), at("new"), "--also", at("true/n1"));
});

test("keys of f026acd that a retry over HTTP would not find stop the migration", async () => {
  const at = directories();
  const old = await start("f026acd", at("old"));
  const headers = { "content-type": "application/json", "idempotency-key": "visit" };
  await fetch(`${old.endpoint}/v1/counters/visits:add`, { method: "POST", headers, body: '{"delta":"5"}' });
  await old.process.stop("SIGTERM");
  await expectRefusal("--forget-http-keys", at("old"), at("new"));
  expect(await migrate([at("old")], at("new"), "--forget-http-keys")).toContain("a retry is applied again: 1.");
});

test("keys of one customer with different billing days stop the migration", async () => {
  const at = directories();
  const old = await start("5c64e61b", at("old"));
  await old.ask(["Q.RULE SET use: EVERY month", "Q.BOUND use:{acme}:a FROM 2020-05-17", "INCR use:{acme}:b"]);
  await old.process.stop("SIGTERM");
  await expectRefusal("the windows of use:{acme}:b in database 0 would change", at("old"), at("new"));
});

test.for([
  { engine: "postgresql", missing: postgresMissing, begin: startPostgres },
  { engine: "etcd", missing: etcdMissing, begin: startEtcd },
])(
  "a log in $engine is named as what it is, and moves through a backup",
  async ({ engine, missing, begin }, { skip }) => {
    skip(missing() !== undefined, missing());
    const at = directories();
    const service = await begin();
    onTestFinished(() => service.stop());
    const [endpoint = ""] = service.endpoints;
    const old = await start("5c64e61b", at("old"), ["--engine", engine, "--endpoints", endpoint]);
    expect(await old.ask(["INCR visits"])).toEqual([["INCR visits", "1"]]);
    await succeed(commandOf("5c64e61b"), ["backup", "create", "--to", at("backups"), "--endpoint", old.endpoint]);
    await old.process.stop("SIGKILL");
    await expectRefusal("create a backup with the old build", at("old"), at("new"));
    await migrate([at("backups")], at("new"));
    expect(await (await start("today", at("new"))).ask(["GET visits"])).toEqual([["GET visits", "1"]]);
    const datastore = engine === "etcd" ? `etcd://127.0.0.1:${service.ports[0]}` : endpoint;
    const { output } = await run(quipuCommand, ["start", "--datastore", datastore, "--resp-port", "0"]);
    expect(output).toMatch(/from a build before Quipu 1\.0\.0.*VERSION_TOO_NEW/);
  },
);

describe.each([
  { engine: "etcd", missing: etcdMissing, begin: startEtcd },
  { engine: "zookeeper", missing: zooKeeperMissing, begin: startZooKeeper },
])("f026acd in $engine", ({ engine, missing, begin }) => {
  test("the locations of a single server and of nodes without a cell are named as what they are", async ({ skip }) => {
    skip(missing() !== undefined, missing());
    const at = directories();
    const service = await begin();
    onTestFinished(() => service.stop());
    const endpoints = ["--endpoints", service.endpoints.join(",")];
    const single = await start("f026acd", at("single"));
    const switched = ["engine", "switch", engine, ...endpoints, "--prefix", "/single", "--endpoint", single.endpoint];
    await succeed(commandOf("f026acd"), switched);
    const shared = await start("f026acd", at("shared"), [
      "--engine",
      engine,
      ...endpoints,
      "--engine-prefix",
      "/shared",
    ]);
    const expectNamed = async (prefix: string): Promise<void> => {
      const datastore = `${engine}://127.0.0.1:${service.ports[0]}/${prefix}?allow-data-loss=true`;
      const words = ["start", "--datastore", datastore, "--init", "--resp-port", "0"];
      const { output } = await run("timeout", ["60", quipuCommand, ...words]);
      expect.soft(output).toMatch(/from a build before Quipu 1\.0\.0.*VERSION_TOO_NEW/);
    };
    await expectNamed("shared");
    await expectNamed("single");
    await causeSnapshot(single);
    await expectNamed("single");
    for (const old of [single, shared]) expect(await old.ask(["INCR visits"])).toEqual([["INCR visits", "1"]]);
  });

  test("killed nodes without a cell move from the snapshot and the log in the service", async ({ skip }) => {
    skip(missing() !== undefined, missing());
    const at = directories();
    const [service, empty] = [await begin(), await begin()];
    onTestFinished(async () => void (await Promise.all([service.stop(), empty.stop()])));
    const endpoints = ["--endpoints", service.endpoints.join(",")];
    const flags = ["--engine", engine, ...endpoints, "--engine-prefix", "/shared"];
    const behind = await start("f026acd", at("behind"), flags);
    await behind.process.stop("SIGTERM");
    const old = await start("f026acd", at("old"), flags);
    await old.ask(["Q.ONCE early INCR paid", "SET kept 7 EX 9000"]);
    await causeSnapshot(old);
    const switched = ["engine", "switch", engine, ...endpoints, "--prefix", "/other", "--endpoint", old.endpoint];
    await succeed(commandOf("f026acd"), switched);
    await old.ask(["Q.ONCE late INCR paid"]);
    await old.process.stop("SIGKILL");

    await expectRefusal("--endpoints LIST", at("behind"), at("new"));
    const before = await Promise.all([service, empty].map(contentsOf));
    await expectRefusal("lacks this node's log", at("behind"), at("new"), "--endpoints", empty.endpoints.join(","));
    await migrate([at("behind")], at("new"), ...endpoints);
    expect(await Promise.all([service, empty].map(contentsOf))).toEqual(before);
    const today = await start("today", at("new"));
    const replies = await today.ask(["Q.ONCE early INCR paid", "Q.ONCE late INCR paid", "MGET paid kept"]);
    expect(replies.map(([, reply]) => reply)).toEqual(["1", "2", ["2", "7"]]);
  });

  test.runIf(engine === "etcd")("a running node, an outdated copy and a later build are refused", async ({ skip }) => {
    skip(missing() !== undefined, missing());
    const at = directories();
    const service = await begin();
    onTestFinished(() => service.stop());
    const endpoints = ["--endpoints", service.endpoints.join(",")];
    const flags = ["--engine", engine, ...endpoints];
    const [stopped, running] = [await start("f026acd", at("old"), flags), await start("f026acd", at("other"), flags)];
    const copy = await startEtcd({ copyOf: service.endpoints[0] });
    onTestFinished(() => copy.stop());
    await stopped.ask(["INCR visits"]);
    await stopped.process.stop("SIGTERM");
    await expectRefusal("has later changes", at("old"), at("new"), "--endpoints", copy.endpoints.join(","));
    const writes = setInterval(() => void running.ask(["INCR visits"]), 200);
    await expectRefusal("Stop all nodes", at("old"), at("new"), ...endpoints).finally(() => clearInterval(writes));
    const later = await start("26efaf5e", at("later"), [...flags, "--engine-prefix", "/later"]);
    await later.process.stop("SIGTERM");
    await expectRefusal("not from commit f026acd", at("later"), at("new"), ...endpoints);
  });

  /** Resolves to the revision of etcd, or the number of ZooKeeper's nodes. */
  async function contentsOf({ endpoints, ports }: LocalService): Promise<readonly string[]> {
    const reply =
      engine === "etcd"
        ? await (await fetch(`${endpoints[0]}/v3/maintenance/status`, { method: "POST", body: "{}" })).text()
        : await text(connect(ports[0] as number, "127.0.0.1").end("srvr"));
    const found = reply.match(/"revision":"\d+"|Node count: \d+/g);
    assert(found !== null, reply);
    return found;
  }
});
