/**
 * Tests the alerts of deploy/prometheus on a real Prometheus that watches real servers: each fault raises its alert.
 * Only the durations are shorter than in the file.
 */
import { execFileSync, spawnSync } from "node:child_process";
import { mkdirSync, readFileSync, rmSync, statfsSync, writeFileSync } from "node:fs";
import path from "node:path";
import { connect as connectTls, type TLSSocket } from "node:tls";
import { BackupFiles } from "@quipu/backup";
import { ChildServer, type LocalNode } from "@quipu/connectors/local-cluster/local-cluster";
import { ThreadedStore } from "@quipu/platform/ports/threaded-store";
import { createCertificates } from "@quipu/platform/tls/create-certificates";
import { type Alert, Prometheus, prometheusMissing } from "@quipu/processes";
import { CounterMachine } from "@quipu/state";
import { filesFrom, type Manifest, readCheckpoint, writeCheckpoint } from "@quipu/store";
import { ChaosCluster } from "@quipu/testkit/chaos/chaos-cluster";
import { openLink } from "@quipu/testkit/chaos/peer-proxy";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from "vitest";
import { locationOf } from "quipudb/backup/location";
import { quipuCommand } from "quipudb/quipu-command";

const deploy = path.resolve(import.meta.dirname, "../../../deploy");
const rulesText = readFileSync(path.join(deploy, "prometheus/quipu.rules.yaml"), "utf8");
const root = temporaryDirectory();
/** Servers that Prometheus is told of while it runs. */
const laterTargets = path.join(root, "targets.json");
const secret = "the-secret-of-the-only-admin";
const timeoutMs = 60_000;

const isMissing = prometheusMissing() !== undefined;
/** Containers may not mount anything. */
const hasOwnDisk = spawnSync("/usr/bin/unshare", ["--map-root-user", "--mount", "true"]).status === 0;

test.skipIf(isMissing)("promtool accepts the alerts, and they do what their own tests say", () => {
  const rules = path.join(deploy, "prometheus/quipu.rules.yaml");
  expect(execFileSync("/usr/bin/promtool", ["check", "rules", rules]).toString()).toContain("SUCCESS");
  const tests = path.join(deploy, "prometheus/quipu.rules.test.yaml");
  expect(execFileSync("/usr/bin/promtool", ["test", "rules", tests]).toString()).toContain("SUCCESS");
});

describe.skipIf(isMissing)("a cluster of three nodes and a single server", () => {
  let cluster: ChaosCluster;
  let small: SmallServer;
  let prometheus: Prometheus;
  let leader: LocalNode;
  let followers: readonly [LocalNode, LocalNode];
  const seen = new Set<string>();

  beforeAll(async () => {
    mkdirSync(path.join(root, "cluster"));
    [cluster, small] = await Promise.all([ChaosCluster.start(path.join(root, "cluster"), 3), startSmall()]);
    prometheus = await startPrometheus(
      [...cluster.nodes.map(({ server }) => hostOf(server.httpUrl))],
      hostOf(small.server.httpUrl),
    );
    leader = await cluster.leader();
    followers = cluster.nodes.filter((node) => node !== leader) as [LocalNode, LocalNode];
  });

  afterAll(async () => {
    for (const socket of small.sockets) socket.destroy();
    small.server.killNow();
    await prometheus.stop();
    await cluster.dispose();
  });

  /** Resolves when the alert is raised, with these labels. */
  async function raised(alertname: string, labels: Alert["labels"] = {}): Promise<void> {
    const wanted = Object.entries({ alertname, ...labels });
    for (const untilMs = performance.now() + timeoutMs; ;) {
      const alerts = (await prometheus.alerts()).filter(({ state }) => state === "firing");
      const found = alerts.find((alert) => wanted.every(([name, value]) => alert.labels[name] === value));
      if (found !== undefined) {
        seen.add(alertname);
        // A template that cannot be expanded says so in the text.
        expect(Object.values(found.annotations).join("\n")).not.toMatch(/<error|no value|<nil>/);
        return;
      }
      if (performance.now() > untilMs) {
        throw new Error(
          `not raised: ${JSON.stringify(wanted)}; raised: ${JSON.stringify(alerts.map((each) => each.labels))}`,
        );
      }
      await pause(100);
    }
  }

  const at = ({ server }: Pick<LocalNode, "server">): Alert["labels"] => ({ instance: hostOf(server.httpUrl) });

  test("the certificate ends soon, and all else is well", async () => {
    await raised("QuipuCertificateExpiring", { ...at(small), use: "clients" });
    await cluster.until("no other alert", async () => {
      const up = await prometheus.query("quipu_node_accepts_changes == 1");
      const names = new Set((await prometheus.alerts()).map(({ labels }) => labels["alertname"]));
      return up.length === 4 && names.size === 1 ? true : undefined;
    });
  });

  test("every panel of the dashboard shows something", async () => {
    const board = JSON.parse(readFileSync(path.join(deploy, "grafana/quipu.json"), "utf8")) as Board;
    const targets = board.panels.flatMap(({ title, targets: each = [] }) => each.map(({ expr }) => ({ title, expr })));
    expect(targets.length).toBeGreaterThan(25);
    // An error for the panel that counts them, and replies for the one of the stages.
    for (let count = 0; count < 20; count++) await write(leader, "panels");
    await RawConnection.askOnce(leader.server.respPort, "NOSUCHCOMMAND");
    for (const { title, expr } of targets) {
      const query = expr.replaceAll("$instance", ".*").replaceAll("$__rate_interval", "30s");
      const isAlarm = query.endsWith(" == 0");
      await cluster.until(`data for ${title}: ${query}`, async () => {
        const found = await prometheus.query(query);
        return found.length > 0 || isAlarm ? true : undefined;
      });
    }
  });

  test.skipIf(!hasOwnDisk)("a disk that fills up, and gets room again", async () => {
    const free = small.fillDisk();
    const names = ["QuipuDiskNearlyFull", "QuipuFullSoon"];
    for (const name of names) await raised(name, at(small));
    free();
    await cluster.until("the end of these alerts", async () => {
      const alerts = await prometheus.alerts();
      return alerts.some(({ labels }) => names.includes(labels["alertname"] ?? "")) ? undefined : true;
    });
  });

  test("wrong tokens, too many connections", async () => {
    // A connection that does not log in is closed after some seconds.
    const guessing = setInterval(() => small.connect().end("AUTH admin wrong\r\n"), 200);
    await raised("QuipuLoginFailures", at(small)).finally(() => clearInterval(guessing));
    for (let index = 0; index < 40; index++) small.connect().write(`AUTH ${secret}\r\n`);
    await raised("QuipuConnectionsNearLimit", at(small));
  });

  test("a wrong clock, a broken connection between two followers, a slow network", async () => {
    const [one, other] = followers;
    await cluster.tell(other, { type: "clock", offsetMs: 3_600_000, rate: 1 });
    cluster.proxyOf(one).set(other.name, { ...openLink, out: "cut", back: "cut" });
    cluster.proxyOf(other).set(one.name, { ...openLink, out: "cut", back: "cut" });
    const slow = { ...openLink, delayMs: 200 };
    for (const follower of followers) {
      cluster.proxyOf(follower).set(leader.name, slow);
      cluster.proxyOf(leader).set(follower.name, slow);
    }
    const writing = setInterval(() => void write(leader, "slow").catch(() => undefined), 200);
    try {
      await raised("QuipuClockWrong", at(other));
      await raised("QuipuNodeRelayed", { ...at(one), node: other.name });
      await raised("QuipuWritesSlow", at(leader));
    } finally {
      clearInterval(writing);
      await cluster.heal();
    }
  });

  test("the disks of both followers hang", async () => {
    await cluster.whenWhole();
    leader = await cluster.leader();
    followers = cluster.nodes.filter((node) => node !== leader) as [LocalNode, LocalNode];
    for (const follower of followers) await cluster.tell(follower, { type: "disk", state: "hung" });
    const writing = write(leader, "stalled").catch(() => undefined);
    try {
      await raised("QuipuNodeSick", at(followers[0]));
      await raised("QuipuShardStalled", { ...at(leader), shard: "0" });
    } finally {
      await cluster.heal();
      await writing;
    }
  });

  test("a follower with less memory than the others", async () => {
    const [[victim], keys] = [followers, [] as string[]];
    await cluster.stop(victim);
    vi.stubEnv("QUIPU_MEMORY_MEBIBYTES", "512");
    await cluster.restart(victim).finally(() => vi.unstubAllEnvs());
    await cluster.whenWhole();
    while (keys.length < 4_000 && (await cluster.status(victim))?.ready !== false) {
      const more = Array.from({ length: 5 }, (_, index) => `large:${keys.length + index}`);
      await RawConnection.askOnce(leader.server.respPort, "MSET", ...more.flatMap((key) => [key, "x".repeat(100_000)]));
      keys.push(...more);
    }
    await raised("QuipuNodeDroppedOut", at(victim));
    while (keys.length > 0) await RawConnection.askOnce(leader.server.respPort, "DEL", ...keys.splice(0, 500));
    await cluster.stop(victim);
    await cluster.restart(victim);
  });

  test("a follower that stands still", async () => {
    await cluster.whenWhole();
    leader = await cluster.leader();
    followers = cluster.nodes.filter((node) => node !== leader) as [LocalNode, LocalNode];
    const [, stopped] = followers;
    stopped.server.signal("SIGSTOP");
    const connection = await RawConnection.open(leader.server.respPort);
    let isRaised = false;
    const raising = raised("QuipuFollowerLagging", { ...at(leader), node: stopped.name }).finally(
      () => (isRaised = true),
    );
    // One at a time: each is a record of its own.
    while (!isRaised) await connection.ask("INCR", "lag");
    await raising;
    connection.close();
    stopped.server.signal("SIGCONT");
    await cluster.whenWhole();
  });

  test("a counter that was lost in the store of one node", async () => {
    const [victim, other] = followers;
    await write(leader, "lost");
    await cluster.whenEqual();
    // Without a majority the log cannot move on. Otherwise the victim might get a snapshot before it compares its state.
    other.server.signal("SIGSTOP");
    await cluster.stop(victim);
    await loseCounter(victim.dataDirectory, "lost");
    await cluster.restart(victim).finally(() => other.server.signal("SIGCONT"));
    // Nodes compare the states of a busy shard every second, those of an idle one twice a minute.
    const writing = setInterval(() => void write(leader, "busy").catch(() => undefined), 100);
    await raised("QuipuStatesDiverged", at(victim)).finally(() => clearInterval(writing));
    await cluster.whenWhole();
    expect(await RawConnection.askOnce(victim.server.respPort, "GET", "lost")).toBe("1");
  });

  test("a command that throws on one node", async () => {
    const [, victim] = followers;
    await victim.server.tell({ type: "failpoint", key: "poison" });
    await write(leader, "poison");
    await raised("QuipuShardStopped", at(victim));
    await cluster.whenWhole();
  });

  test("one node is down, then a second", async () => {
    const [first, second] = followers;
    await cluster.kill(first);
    await raised("QuipuNodeDown", at(first));
    await raised("QuipuNodeUnreachable", { ...at(second), node: first.name });
    await cluster.kill(second);
    await raised("QuipuNoMajority", at(leader));
    await raised("QuipuNoLeader", { ...at(leader), shard: "0" });
    await raised("QuipuWritesRejected", at(leader));
    const writing = setInterval(() => void write(leader, "refused").catch(() => undefined), 50);
    try {
      await raised("QuipuRequestErrors", { ...at(leader), code: "NOQUORUM" });
    } finally {
      clearInterval(writing);
    }
    await raised("QuipuControllerFailing", { ...at(leader), controller: "log chains" });
  });

  test("a server that was started without its webhook, and whose archive is gone", async () => {
    const [dataDirectory, archive] = [path.join(root, "neglected"), path.join(root, "archive")];
    const first = await ChildServer.start({
      dataDirectory,
      extraArguments: ["--archive", archive, "--webhook", "http://127.0.0.1:1/"],
      environment: { QUIPU_WEBHOOK_SECRET: `whsec_${Buffer.alloc(32, 7).toString("base64")}` },
    });
    onTestFinished(() => first.killNow());
    // A request for a history lets it archive at once, and then it makes its first backup.
    await fetch(`${first.httpUrl}/v1/counters/a/history`);
    const backups = new BackupFiles(locationOf(archive));
    await expect.poll(() => backups.ids(), { timeout: timeoutMs }).toHaveLength(1);
    await first.stop("SIGTERM");
    const server = await ChildServer.start({ dataDirectory, extraArguments: ["--archive", archive] });
    onTestFinished(() => server.killNow());
    writeFileSync(laterTargets, JSON.stringify([{ targets: [hostOf(server.httpUrl)] }]));
    await raised("QuipuSettingsDiffer", at({ server }));
    await raised("QuipuBackupOld", at({ server }));
    // A file in the place of the directory: nothing can be written there.
    server.signal("SIGSTOP");
    rmSync(archive, { recursive: true, maxRetries: 3 });
    writeFileSync(archive, "");
    server.signal("SIGCONT");
    await raised("QuipuArchiveBehind", at({ server }));
  });

  test("a single server with a damaged file, until that is put back", async () => {
    const dataDirectory = path.join(root, "damaged");
    const request = ["Q.ONCE", "order".repeat(40), "INCR", "orders"];
    const start = async (): Promise<ChildServer> => {
      const server = await ChildServer.start({ dataDirectory });
      onTestFinished(() => server.killNow());
      return server;
    };
    const first = await start();
    const reply = await RawConnection.askOnce(first.respPort, ...request);
    await first.stop("SIGTERM");
    const [manifest = ""] = readFileSync(path.join(dataDirectory, "store/shard-0"), "utf8").split("\n");
    const file = path.join(dataDirectory, "store", (JSON.parse(manifest) as Manifest).retained[0]?.name ?? "");
    const copy = readFileSync(file);
    writeFileSync(file, copy.with(30, (copy[30] as number) ^ 1));
    const server = await start();
    writeFileSync(laterTargets, JSON.stringify([{ targets: [hostOf(server.httpUrl)] }]));
    await raised("QuipuFilesDamaged", at({ server }));
    expect(await (await fetch(`${server.httpUrl}/v1/cluster`)).text()).toContain(
      "stop the server and put the file back",
    );
    await server.stop("SIGTERM");
    writeFileSync(file, copy);
    expect(await RawConnection.askOnce((await start()).respPort, ...request)).toBe(reply);
  });

  test("no alert of the file was left out", () => {
    const names = [...rulesText.matchAll(/- alert: (\w+)/g)].map(([, name = ""]) => name);
    const tried = hasOwnDisk
      ? names
      : names.filter((name) => name !== "QuipuDiskNearlyFull" && name !== "QuipuFullSoon");
    expect([...seen].toSorted()).toEqual(tried.toSorted());
  });
});

const pause = (ms: number): Promise<void> => new Promise((resolve) => setTimeout(resolve, ms));
const hostOf = (url: string): string => new URL(url).host;
const write = ({ server }: LocalNode, key: string): Promise<unknown> =>
  RawConnection.askOnce(server.respPort, "INCR", key);

interface Board {
  readonly panels: readonly { readonly title: string; readonly targets?: readonly { readonly expr: string }[] }[];
}

interface SmallServer {
  readonly server: ChildServer;
  readonly sockets: readonly TLSSocket[];
  connect(): TLSSocket;
  /** Returns a function that frees the space. */
  fillDisk(): () => void;
}

async function startSmall(): Promise<SmallServer> {
  const [tls = ""] = await createCertificates(path.join(root, "tls"), [{ name: "small", hosts: [] }], 5);
  const disk = path.join(root, "disk");
  mkdirSync(disk);
  // The disk is gone with the process: nobody else sees what is mounted here.
  const mount = `mount -t tmpfs -o size=192m tmpfs "$0" && exec "$@"`;
  const server = await ChildServer.start({
    dataDirectory: path.join(disk, "data"),
    ...(hasOwnDisk
      ? { program: ["/usr/bin/unshare", "--map-root-user", "--mount", "/bin/sh", "-c", mount, disk, quipuCommand] }
      : {}),
    extraArguments: ["--tls", tls, "--max-clients", "40"],
    environment: { QUIPU_ADMIN_SECRET: secret },
  });
  const sockets: TLSSocket[] = [];
  return {
    server,
    sockets,
    connect: () => {
      const socket = connectTls({ port: server.respPort, host: "127.0.0.1", rejectUnauthorized: false });
      socket.on("error", () => undefined).resume();
      sockets.push(socket);
      return socket;
    },
    fillDisk: () => {
      const inside = `/proc/${server.pid}/root${disk}`;
      const { bavail, bsize, blocks } = statfsSync(inside);
      writeFileSync(path.join(inside, "filler"), Buffer.alloc((bavail - blocks * 0.05) * bsize, 1));
      return () => rmSync(path.join(inside, "filler"));
    },
  };
}

function startPrometheus(nodes: readonly string[], small: string): Promise<Prometheus> {
  const rules = path.join(root, "quipu.rules.yaml");
  const soon = rulesText
    .replaceAll(/\bfor: \w+/g, "for: 0s")
    .replaceAll("[5m]", "[10s]")
    .replace("failing_seconds >= 300", "failing_seconds >= 1")
    .replace("lag_seconds > 60", "lag_seconds > 8")
    .replace("> 2 * 86400", "> 2");
  writeFileSync(laterTargets, "[]");
  // A busy machine would take long to write a thousand records one by one.
  writeFileSync(rules, soon.replace("quipu_follower_lag_records > 1000", "quipu_follower_lag_records > 100"));
  const directory = path.join(root, "prometheus");
  mkdirSync(directory);
  return Prometheus.start({
    directory,
    configuration: {
      global: { scrape_interval: "500ms", scrape_timeout: "500ms", evaluation_interval: "500ms" },
      rule_files: [rules],
      scrape_configs: [
        {
          job_name: "quipu",
          authorization: { credentials: secret },
          tls_config: { insecure_skip_verify: true },
          static_configs: [{ targets: nodes }, { targets: [small], labels: { __scheme__: "https" } }],
          file_sd_configs: [{ files: [laterTargets], refresh_interval: "1s" }],
        },
      ],
    },
  });
}

/**
 * Deletes a counter as a bug might: the hash of the state, by which the next start would notice, is that of the wrong
 * state.
 */
async function loseCounter(directory: string, name: string): Promise<void> {
  const store = new ThreadedStore(directory);
  const manifest = (await store.manifest(0)) as Manifest;
  const machine = new CounterMachine();
  let lost = 0;
  await readCheckpoint(
    filesFrom((file) => store.chunksOf(file)),
    manifest,
    (entry) => {
      if (Buffer.from(entry.key).toString("latin1").endsWith(`\0${name}`)) lost += 1;
      else machine.load(entry);
    },
  );
  expect(lost).toBe(1);
  machine.finishLoad("snapshot");
  await writeCheckpoint(store, 0, machine, { logStart: manifest.logStart });
  await store.close();
}
