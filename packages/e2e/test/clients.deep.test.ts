/** The examples in docs/guides/clients.md run as they are, over TLS and with a user, and each of them sells one shirt once. */
import { execFile } from "node:child_process";
import { copyFileSync, existsSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import path from "node:path";
import { promisify } from "node:util";
import { ChildServer } from "@quipu/connectors/local-cluster/local-cluster";
import { testCertificates } from "@quipu/testkit/fixtures/certificates";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { stop as stopEsbuild, transform } from "esbuild";
import { afterAll, beforeAll, describe, expect, test } from "vitest";

const run = promisify(execFile);
const repository = path.resolve(import.meta.dirname, "../../..");
const root = temporaryDirectory();
const adminSecret = "the-secret-of-the-first-user";
/** The one for which Debian's python3-redis is installed. */
const python = "/usr/bin/python3";

const page = readFileSync(path.join(repository, "docs/guides/clients.md"), "utf8");
const examples = [...page.matchAll(/^## ([^\n]+)\n(?:(?!## |```)[^\n]*\n)*```(\w+)\n(.*?)^```/gms)].map(
  ([, name = "", language = "", source = ""]) => ({ name, language, source }),
);

let server: ChildServer;
let environment: Readonly<Record<string, string>>;

beforeAll(async () => {
  const certificates = await testCertificates(path.join(root, "certificates"), "n1");
  server = await ChildServer.start({
    dataDirectory: path.join(root, "data"),
    extraArguments: ["--tls", certificates.directory("n1"), "--log-level", "warn"],
    environment: { QUIPU_ADMIN_SECRET: adminSecret },
  });
  copyFileSync(path.join(root, "certificates/ca.crt"), path.join(root, "ca.crt"));
  symlinkSync(path.join(repository, "node_modules"), path.join(root, "node_modules"));
  const endpoint = server.httpUrl.replace("http:", "https:");
  const admin = { QUIPU_TOKEN: adminSecret, QUIPU_CA_FILE: path.join(root, "ca.crt") };
  const added = await runCli(
    ["user", "add", "shop", "--write", "stock:", "--endpoint", endpoint, "--output", "json"],
    admin,
  );
  const { token } = JSON.parse(added.stdout) as { readonly token: string };
  environment = { PATH: process.env["PATH"] ?? "", QUIPU_TOKEN: token };
});
afterAll(() => server.killNow());
afterAll(() => stopEsbuild());

async function runExample(language: string, source: string): Promise<string> {
  const here = source
    .replaceAll("quipu.example", "localhost")
    .replaceAll("7379", String(server.respPort))
    .replaceAll("7382", String(server.clusterPort))
    .replaceAll("7380", new URL(server.httpUrl).port);
  const options = { cwd: root, env: environment, timeout: 60_000 };
  if (language === "sh") return (await run("sh", ["-ec", here], options)).stdout;
  if (language === "python") return (await run(python, ["-c", here], options)).stdout;
  const { code } = await transform(here, { loader: "ts", format: "esm" });
  writeFileSync(path.join(root, "example.mjs"), code);
  return (await run(process.execPath, ["example.mjs"], options)).stdout;
}

/** The new stock, as text or in a JSON document. */
function stockIn(output: string): number {
  return Number(/"value":"(-?\d+)"/.exec(output)?.[1] ?? output.trim().replace(/n$/, ""));
}

test("there is an example for each of these clients", () => {
  const names = [
    "redis-cli",
    "curl",
    "TypeScript SDK",
    "ioredis",
    "ioredis with several nodes",
    "node-redis",
    "redis-py",
    "redis-py with several nodes",
  ];
  expect(examples.map(({ name }) => name)).toEqual(names);
});

test("quipu user add shows the rights that it replaces", async () => {
  const admin = { QUIPU_TOKEN: adminSecret, QUIPU_CA_FILE: path.join(root, "ca.crt") };
  const add = ["user", "add", "jobs", "--endpoint", server.httpUrl.replace("http:", "https:"), "--write"];
  await runCli([...add, "old:"], admin);
  expect((await runCli([...add, "new:"], admin)).stdout).toMatch(/replaced.*\njobs +old: +old:/s);
});

test("quipu user add creates a user without rights, for monitoring, but takes no rights away by omission", async () => {
  const admin = { QUIPU_TOKEN: adminSecret, QUIPU_CA_FILE: path.join(root, "ca.crt") };
  const add = (name: string) =>
    runCli(["user", "add", name, "--endpoint", server.httpUrl.replace("http:", "https:")], admin);
  expect(await add("prometheus")).toMatchObject({ code: 0 });
  expect((await add("shop")).stderr).toContain("would lose all permissions");
});

const skipsPython = !process.env["CI"] && !existsSync("/usr/lib/python3/dist-packages/redis/__init__.py");

describe.sequential("each example sells one shirt, and only once", () => {
  let sold = 0;
  test.for(examples)("$name", async ({ language, source }, { skip }) => {
    skip(language === "python" && skipsPython, "needs python3-redis");
    sold += 1;
    expect(stockIn(await runExample(language, source))).toBe(-sold);
    expect(stockIn(await runExample(language, source))).toBe(-sold);
  });

  test.for(examples)("the user reaches no other counter with $name", async ({ language, source }, { skip }) => {
    skip(language === "python" && skipsPython, "needs python3-redis");
    const output = await runExample(language, source.replaceAll("stock:", "other:")).catch(
      (error: unknown) => JSON.stringify(error) + String(error),
    );
    expect(output).toMatch(/NOPERM|NOT_PERMITTED|permission/i);
  });
});
