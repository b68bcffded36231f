/** Each server of docs/guides/middleware.md compiles, and answers as the page shows. */
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync, symlinkSync, writeFileSync } from "node:fs";
import path from "node:path";
import { promisify } from "node:util";
import { freePort } from "@quipu/platform/process/free-port";
import { adminSecret, openSecured } from "@quipu/testkit/fixtures/secured-server";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { connect } from "quipudb-client";
import { beforeAll, expect, onTestFinished, test, vi } from "vitest";
import { blocksIn, openShell, turnsOf } from "./page-shell.ts";

const repository = path.resolve(import.meta.dirname, "../../..");
const directory = temporaryDirectory();
const page = readFileSync(path.join(repository, "docs/guides/middleware.md"), "utf8");
const timeout = 120_000;
const save = (name: string, text: string): void => writeFileSync(path.join(directory, name), text);

/** Other places where applications put middleware. They only have to compile. */
const placements = `
import express from "express";
import Fastify, { type FastifyRequest } from "fastify";
import { type Context, Hono } from "hono";
import { expressLimiter, fastifyLimiter, honoLimiter, type Pass, type Plans } from "quipudb-client";
declare const api: Plans;

const forExpress = expressLimiter(api, { customer: (req: express.Request) => req.get("X-Customer") });
express().post("/:id", forExpress, (req, res) => res.locals.pass.use({ tokens: req.params.id.length }));
express.Router().use("/v1", express.json(), forExpress);

const forFastify = fastifyLimiter(api, { customer: (req: FastifyRequest) => req.headers["x-customer"] });
Fastify().addHook("preHandler", forFastify);
Fastify().post<{ Body: { text: string } }>("/", { preHandler: [forFastify] }, async (req, reply) => reply.send(req.body.text));
Fastify().get("/", { onRequest: forFastify }, async (req) => req.url);
Fastify({ http2: true }).addHook("onRequest", fastifyLimiter(api, { customer: () => "acme" }));

type Env = { Variables: { pass: Pass; user: string } };
const forHono = honoLimiter(api, { customer: (c: Context<Env>) => c.get("user") });
new Hono<Env>().use("/v1/*", forHono).get("/:id", forHono, (c) => c.text(c.get("pass").id + c.req.param("id")));
new Hono().use(honoLimiter(api, { customer: (c: Context) => c.req.header("X-Customer") }));
type WithoutPass = { Variables: { user: string } };
new Hono<WithoutPass>().use(honoLimiter(api, { customer: (c: Context<WithoutPass>) => c.get("user") }));
`;

beforeAll(async () => {
  symlinkSync(path.join(repository, "node_modules"), path.join(directory, "node_modules"));
  save("plans.yaml", blocksIn(page, "yaml").join(""));
  save("3.py", blocksIn(page, "python").join(""));
  blocksIn(page, "ts").forEach((block, at) => save(`${at}.mts`, block));
  save("placements.mts", placements);
  const strict = ["--strict", "--skipLibCheck", "--module", "nodenext", "--target", "es2022", "--types", "node"];
  await promisify(execFile)("node_modules/.bin/tsc", [...strict, "0.mts", "1.mts", "2.mts", "placements.mts"], {
    cwd: directory,
  }).catch(({ stdout }: { stdout: string }) => Promise.reject(new Error(stdout)));
}, timeout);

test.each([
  ["Express", process.execPath, "0.mjs"],
  ["Fastify", process.execPath, "1.mjs"],
  ["Hono", process.execPath, "2.mjs"],
  ["FastAPI", "/usr/bin/python3", "3.py"],
])("%s", { timeout }, async (_name, program, file) => {
  const [node, port] = [await openSecured(), await freePort()];
  const endpoint = ["--endpoint", `http://127.0.0.1:${node.httpPort}`];
  await runCli(["plans", "apply", path.join(directory, "plans.yaml"), ...endpoint], { QUIPU_TOKEN: adminSecret });
  const address = `quipu://:${adminSecret}@127.0.0.1:${node.respPort}`;
  const own = (text: string): string => text.replace("quipu://127.0.0.1:7379", address).replaceAll("3000", `${port}`);
  // A busy machine can take longer than the default for an admission.
  const source = readFileSync(path.join(directory, file), "utf8")
    .replace("{ customer:", "{ timeoutMs: 30_000, customer:")
    .replace("customer=lambda", "timeout=30, customer=lambda");
  save(file, own(source));
  const env = { ...process.env, PYTHONPATH: path.join(repository, "python/src"), PYTHONDONTWRITEBYTECODE: "1" };
  const server = spawn(program, [file], { cwd: directory, env, stdio: "ignore" });
  const exit = once(server, "exit");
  onTestFinished(async () => void (server.kill("SIGKILL"), await exit));
  const patiently = { timeout: timeout / 2 };
  await vi.waitFor(async () => expect((await fetch(`http://127.0.0.1:${port}/`)).status).toBe(401), patiently);

  const type = openShell(directory, { PATH: `${process.env["PATH"]}` });
  for (const turn of blocksIn(page, "sh").map(own).flatMap(turnsOf)) await type(turn);
  const client = await connect(address);
  onTestFinished(() => client.close());
  await vi.waitFor(async () => expect(await client.counter("api:monthly:{acme}").get()).toBe(10n), patiently);
});
