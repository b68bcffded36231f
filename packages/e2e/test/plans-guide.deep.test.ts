/** The examples of docs/guides/plans.md, in order, print what the page shows, for a user with prefixes on four shards. */
import { execFile } from "node:child_process";
import { existsSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import path from "node:path";
import { promisify } from "node:util";
import { prefixesIn } from "@quipu/testkit/fixtures/guide-page";
import { hasRedis } from "@quipu/testkit/fixtures/has-redis";
import { adminSecret, openSecured } from "@quipu/testkit/fixtures/secured-server";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { beforeAll, expect, test } from "vitest";
import { blocksIn, openShell, turnsOf, withPatience } from "./page-shell.ts";

const repository = path.resolve(import.meta.dirname, "../../..");
const directory = temporaryDirectory();
const page = readFileSync(path.join(repository, "docs/guides/plans.md"), "utf8");
const isUnitTest = (block: string): boolean => block.startsWith("// plans.test.ts\n");
const hasRedisPy = existsSync("/usr/lib/python3/dist-packages/redis/__init__.py");
const timeout = 120_000;

const save = (name: string, text: string): void => writeFileSync(path.join(directory, name), text);

async function run(program: string, ...words: readonly string[]): Promise<string> {
  const env = { ...process.env, PYTHONPATH: path.join(repository, "python/src") };
  const ran = promisify(execFile)(program, words, { cwd: directory, env }).catch(
    (error: Error & { stdout: string }) => {
      throw new Error(`${error.message}\n${error.stdout}`);
    },
  );
  return (await ran).stdout;
}

/** The comments behind the lines that print. */
function outputOf(program: string): string {
  return [...program.matchAll(/^ *(?:console\.log|print)\(.* (?:\/\/|#) (.*\n)/gm)].map(([, line]) => line).join("");
}

beforeAll(() => {
  symlinkSync(path.join(repository, "node_modules"), path.join(directory, "node_modules"));
  save("plans.yaml", blocksIn(page, "yaml").join(""));
});

test.skipIf(!hasRedis())("from the plans file to the invoice, in each language", { timeout }, async () => {
  const server = await openSecured({ shards: 4 });
  const token = await server.add("shop", { write: prefixesIn(page), rules: prefixesIn(page) });
  const own = page
    .replaceAll("quipu://", `quipu://shop:${token}@`)
    .replaceAll(/\b73(?:79|80)\b/g, (port) => String(port === "7379" ? server.respPort : server.httpPort))
    .replaceAll("curl ", `curl -H 'Authorization: Bearer ${token}' `);
  const type = openShell(directory, {
    PATH: `${path.join(repository, "node_modules/.bin")}:${process.env["PATH"]}`,
    QUIPU_ENDPOINT: `http://127.0.0.1:${server.httpPort}`,
    QUIPU_TOKEN: adminSecret,
    REDISCLI_AUTH: token,
  });
  const [apply, ...turns] = blocksIn(own, "sh").flatMap(turnsOf);
  expect(turns.length).toBeGreaterThan(9);
  await type(apply as (typeof turns)[number]);

  const blocks = blocksIn(own, "ts");
  const program = blocks.filter((block) => !isUnitTest(block)).join("");
  save("main.mts", program);
  save("unit.mts", blocks.filter(isUnitTest).join(""));
  const strict = ["--strict", "--skipLibCheck", "--module", "nodenext", "--target", "es2022", "--types", "node"];
  await run("node_modules/.bin/tsc", ...strict, "main.mts", "unit.mts");
  save("main.mjs", withPatience(readFileSync(path.join(directory, "main.mjs"), "utf8")));
  expect(await run(process.execPath, "main.mjs")).toBe(outputOf(program));

  for (const turn of turns) await type(turn);

  if (!hasRedisPy && process.env["CI"] === undefined) return;
  const python = blocksIn(own, "python").join("").replaceAll("per={", "timeout=30, per={");
  expect(await run("/usr/bin/python3", "-B", "-c", python)).toBe(outputOf(python));
});

test("the README's example prints what it says", { timeout }, async () => {
  const { respPort } = await openSecured();
  const program = blocksIn(readFileSync(path.join(repository, "README.md"), "utf8"), "js").join("");
  // With the database in the address, as packages.deep.test.ts runs it.
  save("example.mjs", withPatience(program).replace("127.0.0.1:7379", `:${adminSecret}@127.0.0.1:${respPort}/6`));
  expect(await run(process.execPath, "example.mjs")).toBe(outputOf(program));
});

test("the guide's unit test passes", { timeout }, async () => {
  save("plans.test.ts", blocksIn(page, "ts").filter(isUnitTest).join(""));
  // Vitest would transform the whole linked workspace, which it does not do to an installed package.
  save("vitest.config.mjs", "export default { test: { server: { deps: { external: [/\\/packages\\//] } } } };");
  const words = ["node_modules/vitest/vitest.mjs", "run", "--no-color", "--no-cache", "--testTimeout=60000"];
  expect(await run(process.execPath, ...words)).toContain("1 passed (1)");
});
