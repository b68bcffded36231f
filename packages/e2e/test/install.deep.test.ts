/**
 * The ways to install that README.md gives: with npm and pip, from a git URL and from the files of a release, outside the
 * repository. packages.deep.test.ts tries the packages in depth.
 */
import { execFile } from "node:child_process";
import { cpSync, existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import path from "node:path";
import { promisify } from "node:util";
import { ChildServer } from "@quipu/connectors/local-cluster/local-cluster";
import { version } from "@quipu/core";
import { toolsMissing } from "@quipu/processes";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { beforeAll, describe, expect, onTestFinished, test } from "vitest";

const repository = path.resolve(import.meta.dirname, "../../..");
const directory = temporaryDirectory();
const release = path.join(directory, "release");
const serverTarball = path.join(release, `quipudb-${version}.tgz`);
const sdkTarball = path.join(release, `quipudb-client-${version}.tgz`);
/** Long enough for a build on a busy machine. */
const timeout = 900_000;

const env = {
  NODE_EXTRA_CA_CERTS: process.env["TEST_REGISTRY_CA_CERTS"],
  ...process.env,
  // `npm run --silent` would hide the errors.
  npm_config_loglevel: "error",
  npm_config_prefer_offline: "true",
  npm_config_audit: "false",
  // npm 12 refuses git URLs by default.
  npm_config_allow_git: "root",
};

async function run(cwd: string, program: string, ...words: readonly string[]): Promise<string> {
  return (await promisify(execFile)(program, words, { cwd, env, timeout })).stdout.trim();
}

function project(name: string): string {
  const folder = path.join(directory, name);
  mkdirSync(folder);
  writeFileSync(path.join(folder, "package.json"), '{"private":true}');
  return folder;
}

/** Commits the files of `folder` to a new repository, and returns its URL. So uncommitted changes are tested too. */
async function gitUrlOf(folder: string, name: string): Promise<string> {
  const gitDirectory = path.join(directory, `${name}.git`);
  const settings = ["user.name=test", "user.email=test@example.com", "commit.gpgsign=false", "gc.auto=0"];
  const git = (...words: readonly string[]): Promise<string> =>
    run(folder, "git", ...settings.flatMap((each) => ["-c", each]), "--git-dir", gitDirectory, ...words);
  await run(directory, "git", "init", "--bare", gitDirectory);
  await git("--work-tree", ".", "add", "--all");
  await git("--work-tree", ".", "commit", "--quiet", "--message", name);
  return `git+file://${gitDirectory}`;
}

/** Starts a server with an installed command. */
async function serve(program: string, name: string): Promise<ChildServer> {
  const server = await ChildServer.start({ dataDirectory: path.join(directory, `${name}-data`), program: [program] });
  onTestFinished(() => server.killNow());
  return server;
}

/** Checks the types of a program, runs it, and returns its output. It must be JavaScript too. */
async function runChecked(application: string, source: string): Promise<string> {
  for (const file of ["main.mts", "main.mjs"]) writeFileSync(path.join(application, file), source);
  const tsc = path.join(repository, "node_modules/.bin/tsc");
  await run(application, tsc, "--noEmit", "--strict", "--module", "nodenext", "--types", "", "main.mts");
  return run(application, "node", "main.mjs");
}

async function expectOpenAlone(application: string): Promise<void> {
  expect(existsSync(path.join(application, "node_modules/quipudb-client"))).toBe(false);
  const source = `
    import { open } from "quipudb";
    const quipu = await open({ data: "./embedded" });
    console.log(await quipu.counter("a").add(2n));
    // @ts-expect-error A counter takes integers.
    await quipu.counter("a").add("x").catch((error) => console.log(error.code));
    await quipu.close();`;
  expect(await runChecked(application, source)).toBe("2n\nINVALID_ARGUMENT");
  const required =
    'require("quipudb").open({ memory: true }).then((quipu) => quipu.close()).then(() => console.log(1))';
  expect(await run(application, "node", "--no-warnings", "--eval", required)).toBe("1");
}

async function expectCommandAndSdk(application: string): Promise<void> {
  expect(await run(application, "npx", "--no", "--", "quipudb", "--version")).toContain(version);
  const server = await serve(path.join(application, "node_modules/.bin/quipu"), path.basename(application));
  const source = `
    import { open } from "quipudb";
    import { connect, QuipuError } from "quipudb-client";
    import * as byFetch from "quipudb-client/fetch";
    const clients = [await connect("${server.url}")];
    console.log(await clients[0].counter("a").add(), await byFetch.connect("${server.httpUrl}").counter("a").add());
    clients.push(await open({ memory: true }));
    for (const client of clients) {
      const error = await client.holdById("none").release().catch((error) => error);
      console.log(error instanceof QuipuError && error instanceof byFetch.QuipuError);
      await client.close();
    }`;
  expect(await runChecked(application, source)).toBe("1n 2n\ntrue\ntrue");
}

describe.skipIf(toolsMissing("helm"))("installing", { timeout }, () => {
  let url = "";
  const unpacked = path.join(directory, "package");

  beforeAll(async () => {
    await run(repository, "node", "--import", "tsx", "scripts/release.ts", "--dry-run", "--to", release);
    await run(directory, "tar", "-xzf", serverTarball);
    url = await gitUrlOf(repository, "quipu");
  });

  test("a git URL gives the files of the release, with the command, open() and the SDK", async () => {
    const application = project("from-git");
    await run(application, "npm", "install", url);
    await run(application, "diff", "--recursive", "--brief", unpacked, "node_modules/quipudb");
    await expectOpenAlone(application);
    const packed = await run(application, "npm", "pack", "./node_modules/quipudb/client");
    await run(application, "cmp", packed, sdkTarball);
    await run(application, "npm", "install", `./${packed}`);
    await expectCommandAndSdk(application);
  });

  test("the server's tarball gives the command and open(), and the other one the SDK", async () => {
    const application = project("from-files");
    await run(application, "npm", "install", serverTarball);
    await expectOpenAlone(application);
    await run(application, "npm", "install", sdkTarball);
    await expectCommandAndSdk(application);
  });

  test.each([
    ["a git URL", () => `${url}#subdirectory=python`],
    ["the wheel", () => path.join(release, `quipudb-${version}-py3-none-any.whl`)],
  ])("pip installs the Python SDK from %s", async (name, source) => {
    const application = project(name);
    // The environment sees the system's setuptools and redis-py, so nothing is downloaded.
    await run(application, "/usr/bin/python3", "-m", "venv", "--system-site-packages", "--without-pip", "venv");
    await run(application, "venv/bin/python", "-m", "pip", "install", "--no-index", "--no-build-isolation", source());
    const server = await serve(path.join(unpacked, "bin/quipu"), name);
    const program = `import quipudb; print(quipudb.Quipu("${server.url}").add("a", 2))`;
    expect(await run(application, "venv/bin/python", "-c", program)).toBe("2");
  });

  /** A repository that is installed like ours, but in seconds: `build` takes the place of `npm run packages`. */
  function standIn(name: string, build: string): Promise<string> {
    const folder = project(name);
    for (const file of ["bin", "scripts/prepare.sh"])
      cpSync(path.join(repository, file), path.join(folder, file), { recursive: true });
    const ours = JSON.parse(readFileSync(path.join(repository, "package.json"), "utf8")) as { scripts: object };
    const scripts = { ...ours.scripts, packages: build };
    // Like ours, the build needs a development dependency.
    const devDependencies = { sdk: `file:${sdkTarball}` };
    writeFileSync(path.join(folder, "package.json"), JSON.stringify({ ...ours, devDependencies, scripts }));
    return run(folder, "npm", "install", "--package-lock-only", "--ignore-scripts").then(() => gitUrlOf(folder, name));
  }

  test("--global and npx take a git URL or the tarball, and --ignore-scripts gives a command that explains itself", async () => {
    const quick = await standIn(
      "quick",
      `test -d node_modules/sdk && mkdir release && cp -r '${unpacked}' release/quipudb`,
    );
    const prefix = project("global");
    const command = path.join(prefix, "bin/quipu");
    for (const source of [quick, serverTarball]) {
      await run(prefix, "npm", "install", "--global", "--prefix", prefix, source);
      expect(await run(prefix, command, "--version")).toContain(version);
    }
    const cache = path.join(directory, "npx-cache");
    expect(await run(prefix, "npx", "--yes", "--cache", cache, quick, "--version")).toContain(version);

    // npm 10 builds it all the same.
    const application = project("no-scripts");
    await run(application, "npm", "install", "--ignore-scripts", quick);
    const output = await run(application, "node_modules/.bin/quipu", "--version").catch(String);
    expect(output).toContain(
      existsSync(path.join(application, "node_modules/quipudb/bundle")) ? version : "without being built",
    );
  });

  test("a build that fails makes the installation fail", async () => {
    const broken = await standIn("broken", "echo the build is broken && exit 1");
    const application = project("from-broken");
    await expect(run(application, "npm", "install", broken)).rejects.toThrow("the build is broken");
    expect(existsSync(path.join(application, "node_modules/quipudb"))).toBe(false);
  });
});
