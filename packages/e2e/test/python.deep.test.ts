/** Builds the wheel of the Python package, installs it into a new virtual environment, and tests it against a real cluster. */
import { execFile, spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { cpSync, existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { homedir, tmpdir } from "node:os";
import path from "node:path";
import { createInterface } from "node:readline";
import { promisify } from "node:util";
import type { ClusterShardStatus } from "@quipu/cluster";
import { LocalCluster, type LocalNode } from "@quipu/connectors/local-cluster/local-cluster";
import { testSeed } from "@quipu/processes/testing";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { connect } from "quipudb-client";
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { pythonVectors } from "./python-vectors.ts";

const source = path.resolve(import.meta.dirname, "../../../python");
const secret = "the-secret-of-the-admin-0123456789abcdef";
/** Debian's, for which scripts/install-peers.sh installs the modules. Another one tests other versions of Python and redis-py. */
const systemPython = process.env["TEST_PYTHON"] ?? "/usr/bin/python3";
/** The modules that `scripts/install-peers.sh --all` takes from conda-forge, if it can. */
const newestRedisPy = path.join(process.env["XDG_CACHE_HOME"] || path.join(homedir(), ".cache"), "quipu/redis-py");
/** Long enough for a busy machine. */
const timeout = 180_000;

/** @throws Error in CI if something is missing, so that nothing is skipped there. */
function hasPython(): boolean {
  const { status } = spawnSync(systemPython, ["-c", "import setuptools, mypy, pip, redis, venv, wheel"]);
  if (status === 0 || !process.env["CI"]) return status === 0;
  throw new Error("CI tests the Python package, but Python or a module is missing. Run scripts/install-peers.sh.");
}

describe.skipIf(!hasPython())("the Python package", { timeout }, () => {
  let [directory, python, address] = ["", "", ""];
  let cluster: LocalCluster;
  const options = () => ({
    cwd: directory,
    env: { ...process.env, QUIPU_ADDRESS: address, QUIPU_VECTORS: "vectors.json" },
  });

  async function run(program: string, ...words: readonly string[]): Promise<{ stdout: string; stderr: string }> {
    return promisify(execFile)(program, words, options()).catch((error: Error & { stdout: string }) => {
      throw new Error(`${error.message}\n${error.stdout}`);
    });
  }

  async function install(): Promise<void> {
    // The build leaves files beside the sources. The environment sees the system's redis-py, so nothing is downloaded.
    cpSync(source, path.join(directory, "source"), { recursive: true, dereference: true });
    await run(systemPython, "-m", "venv", "--system-site-packages", "--without-pip", "venv");
    await run(python, "-m", "pip", "wheel", "--no-index", "--no-deps", "--no-build-isolation", "./source");
    const wheels = readdirSync(directory).filter((name) => name.endsWith(".whl"));
    await run(python, "-m", "pip", "install", "--no-index", ...wheels);
  }

  const nodeAt = (node: string): LocalNode =>
    cluster.nodes.find(({ server }) => node.endsWith(`:${server.respPort}`)) as LocalNode;

  /** Returns the leader of the first shard. */
  async function leader(): Promise<LocalNode> {
    const words = ["shards", "--endpoint", cluster.node("n1").server.httpUrl, "--output", "json"];
    for (;;) {
      const { stdout } = await runCli(words, { QUIPU_TOKEN: secret });
      const name = (JSON.parse(stdout) as readonly ClusterShardStatus[])[0]?.leader;
      if (typeof name === "string") return cluster.node(name);
    }
  }

  beforeAll(async () => {
    directory = mkdtempSync(path.join(tmpdir(), "python-"));
    python = path.join(directory, "venv/bin/python");
    cluster = await LocalCluster.prepare({
      ...{ directory: path.join(directory, "cluster"), nodes: 3, startTimeoutMs: 60_000 },
      extraArguments: ["--shards", "2", "--allow-flush"],
      environment: { QUIPU_ADMIN_SECRET: secret },
    });
    address = cluster.url.replace("//", `//:${secret}@`);
    const blocks = [...readFileSync(path.join(source, "README.md"), "utf8").matchAll(/^```python\n(.*?)^```/gms)];
    // A busy machine can miss the default deadline of an admission.
    const program = blocks.map(([, block]) => block?.replaceAll("estimate={", "timeout=30, estimate={")).join("\n");
    writeFileSync(path.join(directory, "readme.py"), program.replaceAll("quipu://127.0.0.1:7379", `${address}/1`));
    writeFileSync(path.join(directory, "vectors.json"), pythonVectors(testSeed("python vectors")));
    await Promise.all([install(), cluster.startNodes()]);
  }, timeout);

  afterAll(async () => {
    await cluster.stop("SIGKILL");
    rmSync(directory, { recursive: true, force: true });
  });

  test("passes mypy --strict, and so does code that uses the installed wheel", async () => {
    const mypy = ["-m", "mypy", "--config-file", "source/pyproject.toml"];
    await run(python, ...mypy, "source/src/quipudb");
    await run(python, ...mypy, "source/tests", "readme.py");
  });

  test("the examples of its README print what their comments say", async () => {
    const program = readFileSync(path.join(directory, "readme.py"), "utf8");
    const expected = [...program.matchAll(/^ *print\(.*\) {2}# (.*)$/gm)].map(([, line]) => line);
    expect(expected.length).toBeGreaterThan(10);
    expect((await run(python, "readme.py")).stdout.trimEnd().split("\n")).toEqual(expected);
  });

  test("passes its own tests: calls, plans, lost replies, cancellation and a wrong cluster id", async () => {
    const { stderr } = await run(python, "-m", "unittest", "discover", "source/tests");
    expect(stderr).toMatch(/^Ran \d{2,} tests .*\n\nOK$/m);
  });

  if (process.env["TEST_ALL"] === "1")
    test.skipIf(!existsSync(path.join(newestRedisPy, "redis")))(
      "passes them with the newest redis-py too",
      async () => {
        const withNewest = (...words: readonly string[]) => run("env", `PYTHONPATH=${newestRedisPy}`, python, ...words);
        const flush =
          "import os, quipudb, redis; quipudb.Quipu(os.environ['QUIPU_ADDRESS']).run_idempotent('FLUSHALL')";
        expect((await withNewest("-c", `${flush}; print(redis.__file__)`)).stdout).toContain(newestRedisPy);
        const { stderr } = await withNewest("-m", "unittest", "discover", "source/tests");
        expect(stderr).toMatch(/^Ran \d{2,} tests .*\n\nOK$/m);
      },
    );

  test("counts exactly while the node that both clients use, and then the leader, is killed", async () => {
    const load = spawn(python, ["source/tests/load.py"], { ...options(), stdio: ["pipe", "pipe", "inherit"] });
    const exit = once(load, "exit");
    onTestFinished(() => void load.kill("SIGKILL"));
    const lines = createInterface(load.stdout)[Symbol.asyncIterator]();
    const next = async <Value>(): Promise<Record<"blocking" | "asyncio", Value>> => {
      const line = await lines.next();
      if (line.done === true) throw new Error("load.py has failed; its error is above");
      return JSON.parse(line.value) as Record<"blocking" | "asyncio", Value>;
    };
    const afterMoreJobs = (): ReturnType<typeof next<string>> => (load.stdin.write("\n"), next<string>());
    for (const victim of ["used", "leader"] as const) {
      const used = await afterMoreJobs();
      const { server } = victim === "leader" ? await leader() : nodeAt(used.blocking);
      await server.stop("SIGKILL");
      await afterMoreJobs();
      if (victim === "used") await server.restart();
    }
    load.stdin.end();
    const done = await next<number>();
    expect(await exit).toEqual([0, null]);
    const client = await connect(address);
    onTestFinished(() => client.close());
    for (const [kind, count] of Object.entries(done)) {
      const [keys, jobs] = [["calls", "use:{a}", "credit:{b}"].map((key) => `load:${kind}:${key}`), BigInt(count)];
      expect(await client.getMany(keys)).toEqual([jobs, 7n * jobs, -3n * jobs]);
      expect(await client.holds({ key: keys[1] as string })).toEqual([]);
      const limits = ["requests", "tokens"].map((limit) => `load-plans:${limit}:{${kind}}`);
      expect(await client.getMany(limits)).toEqual([jobs, 11n * jobs]);
      for (const key of limits) expect(await client.holds({ key })).toEqual([]);
    }
  });
});
