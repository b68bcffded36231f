/**
 * Libraries that were written for Redis do their job unchanged, from several processes, on Redis and on a real cluster with
 * several shards. This makes the table in docs/guides/packages.md; to rewrite it: `npm run test:all -- libraries.deep -u`.
 *
 * A worker in `libraries/` gets a job, a port, a number of attempts and a limit. It prints `ready`, waits for the end of
 * its input, and prints how many attempts have passed.
 */
import { execFile, execFileSync } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import path from "node:path";
import type { Readable } from "node:stream";
import { promisify } from "node:util";
import { LocalCluster } from "@quipu/connectors/local-cluster/local-cluster";
import { freePorts, startRedis } from "@quipu/processes";
import { hasRedis } from "@quipu/testkit/fixtures/has-redis";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";

const repository = path.resolve(import.meta.dirname, "../../..");
const page = path.join(repository, "docs/guides/packages.md");
const [processes, attempts, limit] = [3, 40, 50];
const all = processes * attempts;

const workers = {
  Python: ["/usr/bin/python3", "worker.py"],
  Ruby: ["/usr/bin/ruby", "worker.rb"],
  PHP: ["/usr/bin/php", "worker.php"],
  JavaScript: [process.execPath, "--import", "tsx", "worker.ts"],
} as const;

interface Job {
  readonly job: string;
  readonly what: string;
  /** The number of attempts that must pass. */
  readonly passes: number;
  readonly isClusterClient?: true;
  /** The command that Quipu lacks. */
  readonly lacks?: string;
}

interface Library {
  readonly name: string;
  readonly language: keyof typeof workers;
  /** Its name in npm for JavaScript, otherwise in Debian. */
  readonly package: string;
  readonly jobs: readonly Job[];
}

const limiter = (job: string, what: string): Job => ({ job, what, passes: limit });
const lock = (job: string, what: string): Job => ({ job, what, passes: all });

const libraries: readonly Library[] = [
  {
    name: "`limits`",
    language: "Python",
    package: "python3-limits",
    jobs: [
      limiter("limits:fixed-window", "fixed window"),
      limiter("limits:fixed-window-elastic-expiry", "fixed window with elastic expiry"),
      { ...limiter("limits:moving-window", "moving window"), lacks: "lindex" },
      { job: "limits:reset", what: "`storage.reset()`", passes: all, lacks: "keys" },
    ],
  },
  {
    name: "`django-redis`, as Django's cache",
    language: "Python",
    package: "python3-django-redis",
    jobs: [limiter("django", "`set_many`, `get_many`, `add` and `incr`")],
  },
  {
    name: "redis-py",
    language: "Python",
    package: "python3-redis",
    jobs: [
      lock("redis-py:lock", "`Lock`"),
      { ...lock("redis-py:cluster-lock", "`Lock` with `RedisCluster`"), isClusterClient: true },
      { ...limiter("redis-py:cluster", "pipelines with `RedisCluster`"), isClusterClient: true },
    ],
  },
  { name: "rack-attack", language: "Ruby", package: "ruby-rack-attack", jobs: [limiter("rack-attack", "`throttle`")] },
  {
    name: "Symfony Lock",
    language: "PHP",
    package: "php-symfony-lock",
    jobs: [lock("symfony:lock", "write and read locks")],
  },
  {
    name: "Symfony RateLimiter",
    language: "PHP",
    package: "php-symfony-rate-limiter",
    jobs: ["fixed_window", "sliding_window", "token_bucket"].map((policy) =>
      limiter(`symfony:${policy}`, `\`${policy}\` with a lock`),
    ),
  },
  {
    name: "`bottleneck`",
    language: "JavaScript",
    package: "bottleneck",
    jobs: [lock("bottleneck", "`incrementReservoir`"), lock("{bottleneck}", "`maxConcurrent`")],
  },
  {
    name: "`rolling-rate-limiter`",
    language: "JavaScript",
    package: "rolling-rate-limiter",
    jobs: [limiter("rolling", "sliding window")],
  },
  {
    name: "`redis-semaphore`",
    language: "JavaScript",
    package: "redis-semaphore",
    jobs: [limiter("semaphore:keep", "`tryAcquire`"), lock("semaphore:release", "`acquire` and `release`")],
  },
];

const runsAll = process.env["TEST_ALL"] === "1";
/** The others run only in `test:all`, because Ruby, PHP and Django take long to install. */
const everyTime = ["redis-py:lock", "rolling", "semaphore:keep"];
const cases = libraries
  .flatMap((library) => library.jobs.map((job) => ({ library, ...job })))
  .filter(({ job }) => runsAll || everyTime.includes(job));

/** Returns the major and minor version, which security updates do not change. Throws if the library is missing. */
function versionOf({ language, package: name }: Library): string {
  try {
    const text =
      language === "JavaScript"
        ? (
            JSON.parse(readFileSync(path.join(repository, "node_modules", name, "package.json"), "utf8")) as {
              version: string;
            }
          ).version
        : execFileSync("dpkg-query", ["--show", "--showformat=${Version}", name], { encoding: "utf8" });
    return (/\d+\.\d+/.exec(text) as RegExpExecArray)[0];
  } catch (cause) {
    throw new Error(`${name} is not installed. Run npm ci and scripts/install-peers.sh --all.`, { cause });
  }
}

/** Runs one worker for each port, all at the same time. Returns the attempts that have passed; rejects if one fails. */
async function countPassed({ language }: Library, job: string, ports: readonly number[]): Promise<number> {
  const [program, ...words] = workers[language];
  const cwd = path.join(import.meta.dirname, "libraries");
  const runs = ports.map((port) =>
    promisify(execFile)(program, [...words, job, ...[port, attempts, limit].map(String)], { cwd }),
  );
  onTestFinished(async () => {
    for (const { child } of runs) child.kill();
    await Promise.allSettled(runs);
  });
  const ended = Promise.all(runs);
  await Promise.race([ended, Promise.all(runs.map(({ child }) => once(child.stdout as Readable, "data")))]);
  for (const { child } of runs) child.stdin?.end();
  return (await ended).reduce((sum, { stdout }) => sum + Number(stdout.replace("ready\n", "")), 0);
}

/** Starts a Redis that ends with the test, and returns its port. As a Redis Cluster, it has all slots. */
async function startControl(isCluster: boolean): Promise<number> {
  const [busPort] = await freePorts(1);
  const asCluster = [
    "--cluster-enabled",
    "yes",
    "--cluster-port",
    String(busPort),
    "--cluster-announce-ip",
    "127.0.0.1",
  ];
  const redis = await startRedis({ arguments: isCluster ? asCluster : [] });
  onTestFinished(() => redis.stop());
  const [port = 0] = redis.ports;
  if (isCluster) {
    await RawConnection.askOnce(port, "CLUSTER", "ADDSLOTSRANGE", "0", "16383");
    await expect
      .poll(() => RawConnection.askOnce(port, "CLUSTER", "INFO"), { timeout: 60_000 })
      .toContain("cluster_state:ok");
  }
  return port;
}

describe.skipIf(!runsAll && !hasRedis())("libraries (skipped where redis-server 7.0 is not installed)", () => {
  const directory = temporaryDirectory();
  /** The results of the jobs, by the start of their library's row. */
  const rows = new Map<string, readonly string[]>();
  let cluster: LocalCluster;

  beforeAll(async () => {
    const extraArguments = ["--shards", "4", "--log-level", "error"];
    cluster = await LocalCluster.start({ directory, nodes: processes, extraArguments, startTimeoutMs: 60_000 });
  });
  afterAll(() => cluster.stop("SIGKILL"));

  test.each(cases)("$job", async ({ library, job, what, passes, isClusterClient = false, lacks }) => {
    const version = versionOf(library);
    const control = await startControl(isClusterClient);
    expect(await countPassed(library, job, Array<number>(processes).fill(control)), "Redis").toBe(passes);
    const ports = cluster.nodes.map(({ server }) => (isClusterClient ? server.clusterPort : server.respPort));
    const onQuipu = countPassed(library, job, ports);
    if (lacks === undefined) expect(await onQuipu, "Quipu").toBe(passes);
    else await expect(onQuipu).rejects.toThrow(`Unknown Redis command called from script: '${lacks}'`);
    const result = lacks === undefined ? what : `**not** ${what} (needs \`${lacks.toUpperCase()}\`)`;
    const start = `| ${library.name} (${library.language}) | ${version} | `;
    rows.set(start, [...(rows.get(start) ?? []), result]);
  });

  test("the guide has these results", async () => {
    expect([...rows.values()].flat()).toHaveLength(cases.length);
    const text = readFileSync(page, "utf8");
    const head = "| Library | Version | Works |\n| --- | --- | --- |\n";
    expect(text).toContain(head);
    if (runsAll) {
      const table = head + [...rows].map(([start, results]) => `${start}${results.join("; ")} |\n`).join("");
      await expect(text.replace(/^\| Library \|.*\n(?:\|.*\n)*/m, table)).toMatchFileSnapshot(page);
      return;
    }
    for (const [start, results] of rows) {
      const row = text.split("\n").find((line) => line.startsWith(start)) ?? "";
      expect(row.slice(start.length, -" |".length).split("; "), start).toEqual(expect.arrayContaining([...results]));
    }
  });
});
