/** The numbers in `/metrics` match what happened, and the docs and deploy/ describe the metrics correctly. */
import { readdirSync, readFileSync } from "node:fs";
import path from "node:path";
import { setImmediate } from "node:timers/promises";
import { errorCatalogue } from "@quipu/core";
import { ClientMemory } from "@quipu/platform/connections/client-memory";
import { ClientSlots } from "@quipu/platform/connections/client-slots";
import { silentLog } from "@quipu/platform/process/log";
import { collectGarbage } from "@quipu/platform/process/machine";
import { CertificateFiles } from "@quipu/platform/tls/certificate-files";
import { createCertificates } from "@quipu/platform/tls/create-certificates";
import { afterTest } from "@quipu/testkit/fixtures/resp-server";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { Redis } from "ioredis";
import { expect, test } from "vitest";
import { loadConfiguration } from "../src/config/load.ts";
import { Metrics } from "../src/metrics/metrics.ts";
import { openNode } from "../src/node/node.ts";

const root = temporaryDirectory();
const repository = path.resolve(import.meta.dirname, "../../..");
const secret = "a-secret-for-the-metrics";

test("a node that restarts within its process leaves no metrics in memory", async () => {
  const earlier = new WeakRef(new Metrics().figures);
  await setImmediate();
  collectGarbage();
  expect(earlier.deref()).toBeUndefined();
  expect(await new Metrics().text()).toContain("\nprocess_resident_memory_bytes ");
});

test("commands, errors, logins, disk and the stages of a write are counted", async () => {
  const node = await openNode({
    configuration: loadConfiguration({
      flags: { data: `${root}/node`, "resp-port": 0, "http-port": 0, "cluster-port": 0, "log-level": "silent" },
      environment: { QUIPU_ADMIN_SECRET: secret },
    }),
    log: silentLog,
    onFatal: (error) => {
      throw error;
    },
  });
  afterTest(() => node.close());
  const { resp, http } = node.endpoints;
  const redis = new Redis({ port: resp.port, password: secret, lazyConnect: true });
  await redis.connect();
  await Promise.all(Array.from({ length: 50 }, (_, index) => redis.incr(`c${index}`)));
  await redis.set("text", "abc");
  for (const command of ["INCR text", "INCR text", "NOSUCHCOMMAND"]) {
    const [name = "", ...words] = command.split(" ");
    await expect(redis.call(name, ...words)).rejects.toThrow();
  }
  await expect(redis.call("AUTH", "admin", "wrong")).rejects.toThrow(/WRONGPASS/);
  const ask = (route: string, token: string): Promise<Response> =>
    fetch(`http://127.0.0.1:${http.port}${route}`, { headers: { authorization: `Bearer ${token}` } });
  expect((await ask("/v1/counters/none", secret)).status).toBe(404);
  expect((await ask("/v1/counters/none", "wrong")).status).toBe(401);

  const text = await (await ask("/metrics", secret)).text();
  const value = (series: string): number => {
    const line = text.split("\n").find((each) => each.startsWith(`${series} `));
    expect([series, line]).not.toEqual([series, undefined]);
    return Number(line?.split(" ").at(-1));
  };
  expect(value('quipu_entries{shard="0"}')).toBe(51);
  expect(value('quipu_errors_total{protocol="resp",code="NOT_AN_INTEGER"}')).toBe(2);
  expect(value('quipu_errors_total{protocol="resp",code="WRONGPASS"}')).toBe(1);
  expect(value('quipu_errors_total{protocol="http",code="NOT_FOUND"}')).toBe(1);
  expect(value("quipu_login_failures_total")).toBe(2);
  expect(value("quipu_resp_connections")).toBe(1);
  expect(value("quipu_node_accepts_changes")).toBe(1);
  expect(value("quipu_disk_free_bytes")).toBeLessThan(value("quipu_disk_size_bytes"));
  expect(value('quipu_disk_used_bytes{part="wal"}')).toBeGreaterThan(0);
  expect(value('quipu_log_engine_info{shard="0",engine="local"}')).toBe(1);
  // The settings, 50 INCR, one SET, two that were refused when they were applied, and the read over HTTP goes another
  // way.
  for (const stage of ["queue", "commit"]) {
    expect(value(`quipu_write_stage_duration_seconds_count{stage="${stage}"}`)).toBe(54);
    expect(value(`quipu_write_stage_duration_seconds_bucket{stage="${stage}",le="+Inf"}`)).toBe(54);
  }
  expect(value('quipu_write_stage_duration_seconds_sum{stage="commit"}')).toBeGreaterThan(0);
  expect(value('quipu_write_stage_duration_seconds_count{stage="reply"}')).toBeGreaterThan(0);
  expect(text).not.toContain(secret);
  redis.disconnect();
});

test("documents, alerts and dashboard name only metrics that exist", async () => {
  const text = await new Metrics().text();
  // Nothing is known yet, and 0 would be a wrong answer.
  expect(text).not.toMatch(/^quipu_(disk_free|voters|node|resp_conn)\w* /m);
  const types = new Map([...text.matchAll(/^# TYPE (\S+) (\S+)/gm)].map(([, name = "", type = ""]) => [name, type]));
  const exists = (name: string): boolean =>
    types.has(name) || types.get(name.replace(/_(bucket|sum|count)$/, "")) === "histogram";
  // Tables in PostgreSQL have such names, too.
  const isTable = (name: string): boolean => /^quipu_(outbox|changes)/.test(name);
  const files = ["README.md", "docs", "deploy"].flatMap((location) => filesIn(path.join(repository, location)));
  let found = 0;
  for (const file of files) {
    for (const [name] of readFileSync(file, "utf8").matchAll(/(?<![\w/.-])(quipu|nodejs|process)_[a-z_]+\b(?!\*)/g)) {
      if (isTable(name)) continue;
      expect([file, name, exists(name)]).toEqual([file, name, true]);
      found += 1;
    }
  }
  expect(found).toBeGreaterThan(100);
});

function filesIn(location: string): readonly string[] {
  if (path.extname(location) !== "") return [location];
  return readdirSync(location, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map((entry) => path.join(entry.parentPath, entry.name));
}

test("the alert on refusals names codes of the catalogue", () => {
  const rules = readFileSync(path.join(repository, "deploy/prometheus/quipu.rules.yaml"), "utf8");
  const codes = /code=~"([A-Z_|]+)"/.exec(rules)?.[1]?.split("|") ?? [];
  expect(codes.length).toBeGreaterThan(3);
  for (const code of codes) expect(Object.keys(errorCatalogue)).toContain(code);
});

test("certificates tell when they end, by their use", async () => {
  const [directory = ""] = await createCertificates(`${root}/certificates`, [{ name: "n1", hosts: ["localhost"] }], 3);
  const metrics = new Metrics();
  const files = new CertificateFiles(directory, "--tls", { certificate: true, ca: false });
  metrics.watchClients(() => ({
    resp: [],
    slots: new ClientSlots(10),
    memory: new ClientMemory(),
    users: { loginsRefused: 0 },
    certificates: new Map([["clients", files]]),
    peers: [],
    linesLost: 0,
  }));
  const seconds = /^quipu_certificate_expiry_timestamp_seconds\{use="clients"\} (\d+)/m.exec(await metrics.text())?.[1];
  expect(Number(seconds) - Date.now() / 1000).toBeGreaterThan(2 * 86_400);
  expect(Number(seconds) - Date.now() / 1000).toBeLessThan(4 * 86_400);
});
