/**
 * The two npm packages as users get them: packed, installed outside of the repository, and tried with the examples of
 * their READMEs.
 */
import { execFile, type ExecFileOptions } from "node:child_process";
import { existsSync, mkdirSync, readdirSync, readFileSync, symlinkSync, unlinkSync, writeFileSync } from "node:fs";
import path from "node:path";
import { promisify } from "node:util";
import { ChildServer } from "@quipu/connectors/local-cluster/local-cluster";
import { decodeManifest } from "@quipu/store";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { stop as stopEsbuild, transform } from "esbuild";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { withPatience } from "./page-shell.ts";
import { bundleForBrowsers, needOfNode } from "./workerd.ts";

const repository = path.resolve(import.meta.dirname, "../../..");
const application = temporaryDirectory();
const execute = promisify(execFile);

async function run(program: string, words: readonly string[], options: ExecFileOptions = {}): Promise<string> {
  const { stdout } = await execute(program, words, { cwd: application, timeout: 240_000, ...options });
  return stdout.toString();
}

async function install(...words: readonly string[]): Promise<void> {
  const env = { NODE_EXTRA_CA_CERTS: process.env["TEST_REGISTRY_CA_CERTS"], ...process.env };
  await run("npm", ["install", "--prefer-offline", "--no-audit", "--no-fund", ...words], { env });
}

let server: ChildServer;

beforeAll(async () => {
  const script = ["--import", "tsx", "scripts/packages.ts", application];
  const packed = await run(process.execPath, script, { cwd: repository });
  const tarballs = packed
    .trim()
    .split("\n")
    .map((file) => path.resolve(repository, file));
  writeFileSync(path.join(application, "package.json"), '{"name":"application","private":true,"type":"module"}');
  await install(...tarballs);
  server = await ChildServer.start({
    dataDirectory: path.join(application, "server-data"),
    program: [path.join(application, "node_modules/.bin/quipudb")],
    extraArguments: ["--log-level", "warn", "--archive", path.join(application, "archive")],
  });
}, 300_000);
afterAll(() => server.killNow());
afterAll(() => stopEsbuild());

test("packing into a directory that already has files fails, and deletes none of them", async () => {
  const directory = path.join(application, "occupied");
  mkdirSync(directory);
  writeFileSync(path.join(directory, "notes.txt"), "mine");
  const packing = run(process.execPath, ["--import", "tsx", "scripts/packages.ts", directory], { cwd: repository });
  await expect(packing).rejects.toThrow(`${directory} isn't empty`);
  expect(readdirSync(directory)).toEqual(["notes.txt"]);
});

/** The fenced blocks of one language in a README of the repository. */
function examples(file: string, language: string): readonly string[] {
  const text = readFileSync(path.join(repository, file), "utf8");
  return [...text.matchAll(new RegExp(`^\`\`\`${language}\\n(.*?)^\`\`\``, "gms"))].map((match) => match[1] as string);
}

/** Examples name the default ports. */
function atServer(text: string): string {
  const { port: httpPort } = new URL(server.httpUrl);
  return text
    .replaceAll("127.0.0.1:7379", `127.0.0.1:${server.respPort}`)
    .replaceAll("127.0.0.1:7380", `127.0.0.1:${httpPort}`);
}

async function runTypeScript(name: string, source: string): Promise<string> {
  const { code } = await transform(atServer(source), { loader: "ts", format: "esm", target: "node20" });
  writeFileSync(path.join(application, `${name}.mjs`), code);
  return run(process.execPath, [`${name}.mjs`]);
}

test("each link in a packed document leads to a packed file, or to the web", () => {
  for (const name of ["quipudb", "quipudb-client"]) {
    const directory = path.join(application, "node_modules", name);
    const pages = readdirSync(directory, { recursive: true, encoding: "utf8" }).filter((file) => file.endsWith(".md"));
    for (const page of pages.map((file) => path.join(directory, file))) {
      for (const [, target = ""] of readFileSync(page, "utf8").matchAll(/\]\((?!https?:|#)([^)#]+)/g)) {
        const file = path.resolve(path.dirname(page), target);
        expect(file.startsWith(directory + path.sep) && existsSync(file), `${page}: ${target}`).toBe(true);
      }
    }
  }
});

/** `line`: as one types it; words with spaces are in double quotes. */
function redisCli(database: number, line: string): Promise<string> {
  const words = [...line.matchAll(/"([^"]*)"|\S+/g)].map(([word, quoted]) => quoted ?? word);
  return run("redis-cli", ["--no-raw", "-p", String(server.respPort), "-n", String(database), ...words]);
}

test("the Redis example in README.md gives the replies that it shows", async () => {
  const steps = [
    ...examples("README.md", "sh")
      .join("")
      .matchAll(/^redis-cli -p 7379 (.*?) +# (\w+)/gm),
  ];
  expect(steps).toHaveLength(6);
  for (const [, command = "", reply = ""] of steps) {
    const shown = (await run("redis-cli", ["-p", String(server.respPort), ...command.split(" ")])).trim();
    expect(`${command}: ${shown}`).toContain(`${command}: ${reply}`);
  }
});

test("the Redis sessions in docs/reference/resp.md give the replies that they show", async () => {
  // In another database, because the page sets rules for counters of other examples.
  const database = 5;
  // What its reader has in stock.
  for (const command of ["DEL stock:shirt", "MSET stock 10 stock:7 5 coupons:may 10 credit 100"])
    await redisCli(database, command);
  const sessions = examples("docs/reference/resp.md", "console").join("");
  const steps = [...sessions.matchAll(/^> (.*?)\n((?:(?!> ).*\n)*)/gm)];
  expect(steps.length).toBeGreaterThanOrEqual(7);
  for (const [, command = "", reply = ""] of steps) {
    const shown = await redisCli(database, command);
    const expected = reply.trim().replace(/ \.\.\.$/, "");
    expect(`${command}\n${shown.trim().slice(0, expected.length)}`).toBe(`${command}\n${expected}`);
  }
});

test("the TypeScript and curl examples of the README and the tutorial run", async () => {
  for (const [index, source] of examples("README.md", "ts").entries()) await runTypeScript(`readme-${index}`, source);
  // In another database, because other examples set rules under the prefix of the plans.
  const plans = withPatience(examples("README.md", "js").join("")).replace(":7379", ":7379/6");
  expect(await runTypeScript("plans", plans)).toBe("200 402\n1000n 200n\n");
  const commands = examples("docs/tutorial.md", "sh").filter((block) => block.startsWith("curl "));
  expect(commands.length).toBeGreaterThan(0);
  for (const block of commands) expect(await run("sh", ["-ec", atServer(block)])).toMatch(/"value":"\d+"/);
});

/** Each example of the SDK's README as a program. Those that begin or end in the middle get the rest. */
function asProgram(source: string): string {
  const body = source.replaceAll(/quipu:\/\/:my-token@[\w.:,]+/g, "quipu://127.0.0.1:7379");
  const names = /^import \{ (.*) \} from "quipudb-client";$/m.exec(body)?.[1]?.split(", ") ?? [];
  return [
    `import { ${[...new Set(["connect", ...names])].join(", ")} } from "quipudb-client";`,
    body.includes("connect(") ? "" : `const client = await connect("quipu://127.0.0.1:7379");`,
    body.replace(/^import .* from "quipudb-client";$/m, ""),
    body.includes("client.close()") ? "" : "await client.close();",
  ].join("\n");
}

test("the examples in the SDK's README run", async () => {
  const sources = examples("packages/client/README.md", "ts");
  expect(sources.length).toBeGreaterThan(6);
  await redisCli(0, "MSET stock 10 stock:7 5 coupons:may 10");
  for (const [index, source] of sources.entries()) await runTypeScript(`sdk-${index}`, asProgram(source));
});

test("the SDK for fetch has the same classes, and bundles for browsers", async () => {
  const use = `connect("http://127.0.0.1:7380").counter("fetched").add().then(String).then(console.log);`;
  const source = `import { connect, QuipuError } from "quipudb-client/fetch";\n${use}`;
  const same = `${source}\nimport * as main from "quipudb-client";\nconsole.log(main.QuipuError === QuipuError);`;
  expect(await runTypeScript("fetch", same)).toBe("true\n1\n");
  const bundle = await bundleForBrowsers(source, application);
  expect(bundle.match(needOfNode)).toBeNull();
  expect(await runTypeScript("fetch-bundle", bundle)).toBe("2\n");
  writeFileSync(
    path.join(application, "fetch.cjs"),
    atServer(`const { connect } = require("quipudb-client/fetch");\n${use}`),
  );
  expect(await run(process.execPath, ["fetch.cjs"])).toBe("3\n");
});

test("the TypeScript examples in the guides run", async () => {
  const [basket = ""] = examples("docs/guides/stock.md", "ts");
  await redisCli(0, "SET stock:shirt 5");
  expect(await runTypeScript("basket", basket)).toMatch(/isLate: false/);
});

test("the examples for HTTP run", async () => {
  const commands = examples("docs/reference/http.md", "sh").filter((block) => block.startsWith("curl "));
  expect(commands.length).toBeGreaterThan(1);
  await redisCli(0, "SET stock 10");
  for (const block of commands) await run("sh", ["-ec", atServer(block.replaceAll("curl ", "curl --fail-with-body "))]);
});

test("the client works as an ES module and with require(), and has no dependencies", async () => {
  const use = `connect("${server.url}").then(async (client) => {
    console.log(String(await client.counter("formats").add(1n)));
    await client.close();
  });`;
  writeFileSync(path.join(application, "esm.mjs"), `import { connect } from "quipudb-client";\n${use}`);
  writeFileSync(path.join(application, "commonjs.cjs"), `const { connect } = require("quipudb-client");\n${use}`);
  expect(await run(process.execPath, ["esm.mjs"])).toBe("1\n");
  expect(await run(process.execPath, ["commonjs.cjs"])).toBe("2\n");
  // Tools that cannot require an ES module get the CommonJS build.
  expect(await run(process.execPath, ["--no-experimental-require-module", "commonjs.cjs"])).toBe("3\n");
  const manifest = path.join(application, "node_modules/quipudb-client/package.json");
  expect(JSON.parse(readFileSync(manifest, "utf8"))).not.toHaveProperty("dependencies");
});

test("the errors of open() are those of the SDK, imported or required", async () => {
  const source = `
    import { createRequire } from "node:module";
    import { open } from "quipudb";
    import { QuipuError } from "quipudb-client";
    const required = createRequire(import.meta.url)("quipudb-client");
    const client = await open({ data: "./errors" });
    for (const fail of [() => client.holdById("none").release(), () => open({ data: "./errors" })])
      await fail().catch((error) => console.log(error.code, error instanceof QuipuError, error instanceof required.QuipuError));
    await client.close();`;
  expect(await runTypeScript("errors", source)).toBe("NO_HOLD true true\nDATA_DIRECTORY_IN_USE true true\n");
});

test("the tests in the guide to testing compile and pass, with any fake timers", async () => {
  const files = examples("docs/guides/testing.md", "ts").map((source) => {
    const name = /^\/\/ (\S+)/.exec(source)?.[1] ?? "";
    writeFileSync(path.join(application, name), source);
    return name;
  });
  const vitest = path.join(application, "node_modules/vitest");
  symlinkSync(path.join(repository, "node_modules/vitest"), vitest);
  onTestFinished(() => unlinkSync(vitest));
  const strict = ["--noEmit", "--strict", "--skipLibCheck", "--module", "nodenext"];
  expect(await run(path.join(repository, "node_modules/.bin/tsc"), [...strict, ...files])).toBe("");

  // A setup file runs before Quipu is imported. Only threads can fake nextTick.
  writeFileSync(path.join(application, "fake.js"), 'import { vi } from "vitest"; vi.useFakeTimers();');
  const timers = ["Timeout", "Interval", "Immediate"].flatMap((kind) => [`set${kind}`, `clear${kind}`]);
  const toFake = [...timers, "Date", "performance", "hrtime", "Intl", "nextTick", "queueMicrotask"];
  const projects = [
    { name: "as written" },
    { name: "before the import", setupFiles: ["fake.js"] },
    { name: "everything", setupFiles: ["fake.js"], pool: "threads", fakeTimers: { toFake } },
  ].map((project) => ({ test: { ...project, testTimeout: 30_000, hookTimeout: 30_000 } }));
  writeFileSync(path.join(application, "vitest.config.js"), `export default ${JSON.stringify({ test: { projects } })}`);
  const output = await run(process.execPath, [path.join(vitest, "vitest.mjs"), "run", "--no-color", "--maxWorkers=1"]);
  expect(output).toContain("18 passed (18)");
});

test("the client runs in Bun and Deno", async () => {
  // Their npm packages contain the programs.
  await install("--no-save", "bun@1.5.0", "deno@2.9.6");
  for (const words of [["bun"], ["deno", "run", "--allow-all"]]) {
    const [program = "", ...before] = words;
    const binary = path.join(application, "node_modules/.bin", program);
    for (const file of ["esm.mjs", "commonjs.cjs"]) {
      expect(await run(binary, [...before, file]), `${program} ${file}`).toMatch(/^\d+\n$/);
    }
  }
});

test("types are found by TypeScript, in modules of both kinds", async () => {
  const source = `
    import { open } from "quipudb";
    import { type Client, connect, type FailureCode, isFailureOf, QuipuError } from "quipudb-client";
    import { connect as connectByFetch } from "quipudb-client/fetch";
    export const plans: ReturnType<Client["plans"]> = connectByFetch("http://127.0.0.1:7380").plans();
    export async function sell(client: Client): Promise<"sold" | "sold out"> {
      try {
        await client.counter("stock").add(-1n, { idempotencyKey: "order" });
        return "sold";
      } catch (error) {
        if (!isFailureOf("add", error)) throw error;
        // @ts-expect-error add() cannot fail with this code.
        if (error.code === "PRECONDITION_FAILED") throw error;
        if (error.code === "OUT_OF_BOUNDS") return "sold out";
        throw error;
      }
    }
    export const codes: readonly FailureCode<"renameTo">[] = ["NOT_FOUND", "NOQUORUM"];
    export async function total(client: Client): Promise<bigint> {
      let sum = 0n;
      for await (const { value, expiresAtMs } of client.list({ prefix: "stock:" })) sum += expiresAtMs === null ? value : 0n;
      const [first = 0n] = await client.getMany(["a", "b"]);
      const { applied } = await client.counter("a").addWithin(1, { max: 10, expiresInMs: 60_000 });
      await using hold = await client.hold({ a: -1n }, { forMs: 1_000 });
      sum += (await hold.settle()).values[0] ?? 0n;
      return sum + first + applied;
    }
    export async function left(): Promise<bigint> {
      const client: Client = await connect("quipu://127.0.0.1");
      const [stock] = await client.transaction((t) => [t.add("stock", -1n), t.add("sold", 1n)]);
      const embedded: Client = await open({ data: "./data" });
      await sell(await open({ memory: true }));
      // @ts-expect-error A counter takes integers.
      await embedded.counter("a").add("1").catch((error: unknown) => error instanceof QuipuError);
      return stock;
    }`;
  for (const name of ["types.mts", "types.cts"]) writeFileSync(path.join(application, name), source);
  const tsc = path.join(repository, "node_modules/.bin/tsc");
  const strict = ["--strict", "--exactOptionalPropertyTypes", "--noUncheckedIndexedAccess", "--verbatimModuleSyntax"];
  const options = ["--noEmit", ...strict, "--target", "es2022", "--types", ""];
  expect(await run(tsc, [...options, "--module", "nodenext", "types.mts"])).toBe("");
  expect(await run(tsc, [...options, "--module", "esnext", "--moduleResolution", "bundler", "types.mts"])).toBe("");
  const commonJs = options.filter((option) => option !== "--verbatimModuleSyntax");
  expect(await run(tsc, [...commonJs, "--module", "nodenext", "types.cts"])).toBe("");
});

test.each([
  ["the bundle", path.join(repository, "packages/server/bin/quipu")],
  ["the package", path.join(application, "node_modules/.bin/quipudb")],
])("the worker thread of %s writes files that survive kill -9", async (name, program) => {
  const dataDirectory = path.join(application, name);
  const own = await ChildServer.start({ dataDirectory, program: [program] });
  onTestFinished(() => own.killNow());
  const keys = Array.from({ length: 300 }, (_, i) => `key ${i}`.padEnd(200, "."));
  const order = (): Promise<unknown> => RawConnection.askOnce(own.respPort, "Q.ONCE", "order", "INCR", "stock");
  expect(await order()).toBe(1);
  await RawConnection.askOnce(own.respPort, "MSET", ...keys.flatMap((key) => [key, key]));
  // A backup makes the server write a checkpoint. Only the thread writes a file of this size.
  await run(program, ["backup", "create", "--endpoint", own.httpUrl, "--to", `${name} backups`]);
  await own.stop("SIGKILL");
  const { files } = decodeManifest(readFileSync(path.join(dataDirectory, "store/shard-0")), name);
  expect(Math.max(...files.map(({ bytes }) => bytes))).toBeGreaterThan(100_000);
  await own.restart();
  expect(await RawConnection.askOnce(own.respPort, "MGET", ...keys)).toEqual(keys);
  expect(await order()).toBe(1);
  expect(await run(program, ["backup", "verify", "--from", `${name} backups`])).toContain("301 keys");
});
