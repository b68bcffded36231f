/** The SDK for `fetch` where there is nothing of Node.js: in workerd, and in Chromium. */
import { execFile } from "node:child_process";
import { readFileSync, symlinkSync, writeFileSync } from "node:fs";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { LocalCluster } from "@quipu/connectors/local-cluster/local-cluster";
import { freePort } from "@quipu/platform/process/free-port";
import { adminSecret, openSecured } from "@quipu/testkit/fixtures/secured-server";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { stop as stopEsbuild } from "esbuild";
import { chromium } from "playwright-core";
import { connect, type UnbookedPass } from "quipudb-client/fetch";
import { afterAll, describe, expect, onTestFinished, test, vi } from "vitest";
import { blocksIn, openShell, turnsOf } from "./page-shell.ts";
import { bundleForBrowsers, needOfNode, startWorker, type WorkerSettings } from "./workerd.ts";

const repository = path.resolve(import.meta.dirname, "../../..");
const directory = temporaryDirectory();
const eventually = (check: () => Promise<void> | void, timeout = 20_000) => vi.waitFor(check, { timeout });
afterAll(() => stopEsbuild());

const plans = {
  default: "pro",
  plans: {
    pro: {
      all: { meter: "requests", max: "unlimited" },
      running: { concurrent: 100 },
      monthly: { meter: "tokens", included: 1e9, every: "year" },
    },
  },
};

async function openQuipu() {
  const node = await openSecured({ shards: 2 });
  const origin = `http://127.0.0.1:${node.httpPort}`;
  const admin = connect(origin.replace("//", `//:${adminSecret}@`));
  await admin.plans().apply(plans);
  const url = origin.replace("//", `//:${await node.add("shop", { write: ["api:", "shop:"] })}@`);
  return { node, origin, admin, url };
}

/** Routes under /module share one client, which knows no `waitUntil`. Those under /request create their own. */
const worker = `
import { env } from "cloudflare:workers";
import { Hono } from "hono";
import { connect, honoLimiter } from "quipudb-client/fetch";

const shared = connect(env.QUIPU_URL, { maxPendingOperations: Number(env.PENDING ?? 1024) });
const unbooked = [];
const ending = new Set();
const onUnbooked = async (pass) => unbooked.push(await scheduler.wait(100).then(() => pass));
const app = new Hono();
app.onError((error, c) => c.text(error.message, 500));
app.get("/unbooked", (c) => c.json(unbooked));
app.get("/end/:scope", (c) => (ending.add(c.req.param("scope")), c.text("")));
app.get("/careless", async (c) => c.json(await shared.plans().admit("acme")));
app.get("/forgetful", async (c) => {
  void shared.counter("shop:forgotten").add();
  await scheduler.wait(1);
  return c.text("left");
});
app.get("/count", async (c) => c.text(String(await shared.counter("shop:count").add(1, { timeoutMs: 300 }))));
app.use("/:scope/*", (c, next) => {
  const waitUntil = (work) => c.executionCtx.waitUntil(work);
  c.set("quipu", c.req.param("scope") === "module" ? shared : connect(env.QUIPU_URL, { waitUntil }));
  return honoLimiter(c.get("quipu").plans("api:", { onUnbooked }), {
    customer: () => c.req.query("customer") ?? "acme",
    estimate: { tokens: 100 },
    forMs: 2000,
    timeoutMs: Number(c.req.query("timeoutMs") ?? 20000),
    ifUnavailable: c.req.query("mode") ?? "refuse",
  })(c, next);
});
app.get("/:scope/plain", (c) => (c.get("pass").use({ tokens: 5 }), c.text("done")));
app.get("/:scope/work", async (c) => {
  c.get("pass").use({ tokens: 5 });
  await c.get("quipu").counter("shop:orders").add();
  const hold = await c.get("quipu").hold({ "shop:a": 2, "shop:b": 3 }, { forMs: 60000 });
  await hold.settle();
  return c.text("done");
});
app.get("/:scope/stream", (c) => {
  const pass = c.get("pass");
  pass.signal.addEventListener("abort", () => pass.use({ tokens: 1000 }));
  return new Response(new ReadableStream({
    async pull(controller) {
      await scheduler.wait(50);
      if (ending.delete(c.req.param("scope"))) return (pass.use({ tokens: 7 }), controller.close());
      controller.enqueue(new TextEncoder().encode("x"));
    },
  }));
});
export default app;
`;

/** The date is before Workers got the modules and globals of Node.js by default. */
const settingsOf = (vars: WorkerSettings["vars"]): WorkerSettings => ({
  compatibility_date: "2025-09-01",
  compatibility_flags: ["enable_request_signal"],
  vars,
});

const textOf = async (url: string): Promise<string> => await (await fetch(url)).text();
const misuse = /different request|global scope|hung|Uncaught|may not have/i;

describe("in workerd", () => {
  test("concurrent requests, streams and disconnects are booked, with a client of the module or of the request", async () => {
    const { admin, url } = await openQuipu();
    const own = await startWorker(worker, settingsOf({ QUIPU_URL: url }));
    const run = async (scope: string): Promise<void> => {
      const at = (route: string): string => `${own.url}/${scope}/${route}&customer=${scope}`;
      const running = async () => 100n - ((await admin.plans().customer(scope).limits()).limits[1]?.left ?? 0n);
      const settled = (tokens: bigint) =>
        eventually(async () =>
          expect([await admin.counter(`api:monthly:{${scope}}`).get(), await running()]).toEqual([tokens, 0n]),
        );
      // It outlives its forMs, and the requests that began before it.
      const early = Promise.all(Array.from({ length: 20 }, () => textOf(at("work?"))));
      const stream = await fetch(at("stream?"));
      expect(stream.headers.get("ratelimit")).toContain('"running"');
      expect(new Set(await early)).toEqual(new Set(["done"]));
      await sleep(2_500);
      await eventually(async () => expect(await running()).toBe(1n));
      await textOf(`${own.url}/end/${scope}`);
      expect(await stream.text()).toMatch(/^x+$/);
      await settled(107n);

      const caller = new AbortController();
      await (await fetch(at("stream?"), { signal: caller.signal })).body?.getReader().read();
      caller.abort();
      await settled(1107n);
    };
    await Promise.all([run("module"), run("request")]);
    expect(await admin.getMany(["shop:orders", "shop:a", "shop:b"])).toEqual([40n, 80n, 120n]);
    expect(await textOf(`${own.url}/careless`)).toContain("needs connect(address, { waitUntil })");
    expect(own.log()).not.toMatch(misuse);
  });

  test("in an outage, usage reaches onUnbooked in time, and a call that its request has left frees its place", async () => {
    const away = `http://127.0.0.1:${await freePort()}`;
    const own = await startWorker(worker, settingsOf({ QUIPU_URL: away, PENDING: "1" }));
    expect(await textOf(`${own.url}/forgetful`)).toBe("left");
    expect(await textOf(`${own.url}/count`)).toContain("1 operations are already waiting");
    expect((await fetch(`${own.url}/request/plain?timeoutMs=100`)).status).toBe(503);
    expect(await textOf(`${own.url}/request/plain?timeoutMs=100&mode=allow`)).toBe("done");
    const unbooked = async () => JSON.parse(await textOf(`${own.url}/unbooked`)) as UnbookedPass[];
    await eventually(async () => expect(await unbooked()).toHaveLength(2), 29_000);
    expect(await textOf(`${own.url}/count`)).toContain("no reply within 300 ms");
    const { admin } = await openQuipu();
    for (const pass of await unbooked()) await admin.plans().resend(pass);
    expect(await admin.getMany(["api:all:{acme}", "api:monthly:{acme}"])).toEqual([1n, 5n]);
  });

  test("counts stay exact while one of three nodes is killed, and another hangs", async () => {
    const options = { directory: path.join(directory, "cluster"), nodes: 3, startTimeoutMs: 60_000 };
    const cluster = await LocalCluster.start({ ...options, extraArguments: ["--shards", "3"] });
    onTestFinished(() => cluster.killNow());
    const url = `http://${cluster.nodes.map(({ server }) => new URL(server.httpUrl).host).join()}`;
    const admin = connect(url);
    await admin.plans().apply(plans);
    const own = await startWorker(worker, settingsOf({ QUIPU_URL: url }));
    let served = 0n;
    let isOver = false;
    const working = Promise.all(
      Array.from({ length: 8 }, async (_, at) => {
        while (!isOver) {
          expect(await textOf(`${own.url}/${at % 2 === 0 ? "module" : "request"}/work`)).toBe("done");
          served++;
        }
      }),
    );
    const progress = (goal = served + 24n) =>
      Promise.race([working, eventually(() => expect(served).toBeGreaterThan(goal), 60_000)]);
    await progress();
    await cluster.node("n1").server.stop("SIGKILL");
    await progress();
    await cluster.node("n1").server.restart();
    cluster.node("n2").server.signal("SIGSTOP");
    await progress();
    cluster.node("n2").server.signal("SIGCONT");
    await progress();
    isOver = true;
    await working;
    const keys = ["api:all:{acme}", "api:monthly:{acme}", "shop:orders", "shop:a", "shop:b"];
    await eventually(async () =>
      expect([await admin.getMany(keys), await admin.holds()]).toEqual([
        [1n, 5n, 1n, 2n, 3n].map((each) => each * served),
        [],
      ]),
    );
    expect(own.log()).not.toMatch(misuse);
  });

  test("the Workers of the guide compile, and answer as it shows", async () => {
    const page = readFileSync(path.join(repository, "docs/guides/fetch.md"), "utf8");
    const settings = JSON.parse(blocksIn(page, "json").join("")) as WorkerSettings;
    const save = (name: string, text: string): void => writeFileSync(path.join(directory, name), text);
    symlinkSync(path.join(repository, "node_modules"), path.join(directory, "node_modules"));
    const sources = blocksIn(page, "ts");
    sources.forEach((source, at) => save(`${at}.mts`, source));
    save(
      "runtime.d.ts",
      'declare module "cloudflare:workers" { const env: { QUIPU_URL: string }; function waitUntil(work: Promise<unknown>): void }',
    );
    const strict = ["--strict", "--noEmit", "--module", "nodenext", "--target", "es2022", "--skipLibCheck"];
    await promisify(execFile)("node_modules/.bin/tsc", [...strict, "0.mts", "1.mts", "runtime.d.ts"], {
      cwd: directory,
    }).catch(({ stdout }: { stdout: string }) => Promise.reject(new Error(stdout)));
    for (const source of sources) {
      const { admin, origin } = await openQuipu();
      const free = { requests: { meter: "requests", rate: "2/minute" }, monthly: plans.plans.pro.monthly };
      await admin.plans().apply({ default: "pro", plans: { pro: free } });
      // A busy machine can take longer than the default for an admission.
      const patient = source.replace(/\{ (?=customer:|estimate:)/, "{ timeoutMs: 30_000, ");
      const own = await startWorker(patient, {
        ...settings,
        vars: { QUIPU_URL: origin.replace("//", `//:${adminSecret}@`) },
      });
      const type = openShell(directory, {});
      for (const turn of turnsOf(blocksIn(page, "sh").join("").replace("http://127.0.0.1:8787", own.url)))
        await type(turn);
      await eventually(async () => expect(await admin.counter("api:monthly:{acme}").get()).toBe(10n));
    }
  });
});

test("in Chromium, the bundle works on the server's origin, and on no other", async () => {
  const bundle = await bundleForBrowsers(`
    import { connect } from "quipudb-client/fetch";
    globalThis.run = async (url, requestTimeoutMs) => {
      const quipu = connect(url, { requestTimeoutMs });
      const visits = await quipu.counter("shop:visits").add(2n ** 60n);
      await quipu.counter("shop:credit").grant("payment", 10);
      await (await quipu.hold({ "shop:credit": -4 }, { forMs: 60000 })).settle();
      const pass = await quipu.plans().admit("acme", { requests: 1 }, { timeoutMs: 30000 });
      pass.use({ tokens: 5 });
      await pass.finish();
      return [visits, ...(await quipu.getMany(["shop:credit", "api:monthly:{acme}"]))].join();
    };`);
  expect(bundle.match(needOfNode)).toBeNull();
  const { origin, url, admin } = await openQuipu();
  const browser = await chromium.launch({
    executablePath: process.env["CHROMIUM"] ?? "/usr/bin/chromium",
    // Chromium's sandbox does not work for root.
    args: process.getuid?.() === 0 ? ["--no-sandbox"] : [],
  });
  onTestFinished(() => browser.close());
  const page = await browser.newPage();
  const runAt = async (at: string, timeoutMs: number): Promise<unknown> => {
    await page.goto(`${at}/healthz`);
    return await page.evaluate(
      `(() => { ${bundle}; return run("${url}", ${timeoutMs}).catch((error) => error.code); })()`,
    );
  };
  expect(await runAt(origin, 30_000)).toBe(`${2n ** 60n},6,5`);
  expect(await runAt(origin.replace("127.0.0.1", "localhost"), 500)).toBe("CONNECTION_LOST");
  expect(await admin.counter("shop:visits").get()).toBe(2n ** 60n);
});
