/**
 * Makes the two npm packages, after a build: `quipudb` (the server, the command `quipu`, and `open()`) and
 * `quipudb-client` (the SDK). Both are bundles, so that users install a handful of files. Writes them as directories
 * and as tarballs to `release/`, which is replaced, or to the directory given, which must be new or empty. An
 * installation from git gets the same `quipudb` (prepare.sh).
 */
import { execFileSync } from "node:child_process";
import { cpSync, existsSync, mkdirSync, readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import path from "node:path";
import { build } from "esbuild";
import { copyDeclarations, sdkAlias } from "./packages/declarations.ts";
import { copyReadme, removeDeadLinks } from "./packages/readme.ts";

const root = path.resolve(import.meta.dirname, "..");
const release = path.resolve(process.argv[2] ?? path.join(root, "release"));

interface Manifest {
  readonly version: string;
  readonly engines: object;
  readonly bin?: object;
}

const manifestOf = (folder: string): Manifest =>
  JSON.parse(readFileSync(path.join(root, folder, "package.json"), "utf8")) as Manifest;

function write(directory: string, name: string, content: string | object): void {
  const file = path.join(directory, name);
  mkdirSync(path.dirname(file), { recursive: true });
  writeFileSync(file, typeof content === "string" ? content : `${JSON.stringify(content, undefined, 2)}\n`);
}

/** Creates a package's directory with the files that both packages have. */
function begin(name: string): string {
  const directory = path.join(release, name);
  mkdirSync(directory, { recursive: true });
  for (const file of ["LICENSE", "CHANGELOG.md"]) cpSync(path.join(root, file), path.join(directory, file));
  return directory;
}

/** `client` is the directory of the finished SDK. */
function makeServer(client: string): string {
  const directory = begin("quipudb");
  const server = path.join(root, "packages/server");
  // For a git URL, npm reads these from the root before anything is built.
  const { version, engines, bin } = manifestOf(".");
  for (const part of ["bin", "bundle"])
    cpSync(path.join(server, part), path.join(directory, part), { recursive: true });
  for (const part of ["docs", "deploy", "GLOSSARY.md", "SECURITY.md", "packages/client/README.md", "python/README.md"])
    cpSync(path.join(root, part), path.join(directory, part), { recursive: true });
  copyReadme(path.join(root, "README.md"), directory);
  renameSync(path.join(directory, "bundle/THIRD-PARTY-LICENSES"), path.join(directory, "THIRD-PARTY-LICENSES"));
  // `open()` falls back on this copy (packages/chosen-sdk.ts). Users of a git URL pack the SDK from it.
  cpSync(client, path.join(directory, "client"), { recursive: true });
  const types = copyDeclarations("server/dist/mod.d.ts", path.join(directory, "types"));
  write(directory, "package.json", {
    name: "quipudb",
    version,
    description:
      "A store for counters that must be right: stock, seats, quotas, credits. Durable, exactly once, bounded.",
    keywords: ["counter", "redis", "raft", "stock", "quota", "idempotency"],
    license: "Apache-2.0",
    type: "module",
    engines,
    peerDependencies: { "quipudb-client": manifestOf("packages/client").version },
    peerDependenciesMeta: { "quipudb-client": { optional: true } },
    bin,
    // TypeScript takes the first of these that exists, as `open()` does.
    imports: { [sdkAlias]: { types: ["quipudb-client", "./client/esm/index.d.ts"] } },
    exports: { ".": { types: `./types/${types}`, default: "./bundle/library.js" }, "./package.json": "./package.json" },
  });
  removeDeadLinks(directory);
  return directory;
}

async function makeClient(): Promise<string> {
  const directory = begin("quipudb-client");
  const client = path.join(root, "packages/client");
  const { version, engines } = manifestOf("packages/client");
  for (const [format, folder] of [
    ["esm", "esm"],
    ["cjs", "commonjs"],
  ] as const) {
    await build({
      entryPoints: { index: path.join(client, "dist/mod.js"), fetch: path.join(client, "dist/fetch/mod.js") },
      outdir: path.join(directory, folder),
      bundle: true,
      // Both entries then have the same classes.
      splitting: format === "esm",
      format,
      platform: "node",
      target: "node20.19",
      logLevel: "warning",
    });
    // Says how Node.js and TypeScript read the files of this folder.
    write(directory, `${folder}/package.json`, { type: format === "esm" ? "module" : "commonjs" });
  }
  copyReadme(path.join(client, "README.md"), directory);
  // A program with modules of both kinds gets each class once: there is one set of types, and Node.js loads the ES module
  // for require() too ("module-sync").
  const entryOf = (name: string, module: string) => {
    const types = `./commonjs/types/${copyDeclarations(`client/dist/${module}.d.ts`, path.join(directory, "commonjs/types"))}`;
    write(directory, `esm/${name}.d.ts`, `export * from ".${types.replace(/\.d\.ts$/, ".js")}";\n`);
    return {
      import: { types: `./esm/${name}.d.ts`, default: `./esm/${name}.js` },
      require: { types, "module-sync": `./esm/${name}.js`, default: `./commonjs/${name}.js` },
    };
  };
  const entry = entryOf("index", "mod");
  const fetchEntry = entryOf("fetch", "fetch/mod");
  write(directory, "package.json", {
    name: "quipudb-client",
    version,
    description: "The TypeScript SDK of Quipu: exact counters, each change applied exactly once.",
    keywords: ["quipu", "counter", "idempotency"],
    license: "Apache-2.0",
    engines,
    // For tools that do not know `exports`.
    main: "./commonjs/index.js",
    types: entry.require.types,
    typesVersions: { "*": { fetch: [fetchEntry.require.types] } },
    exports: { ".": entry, "./fetch": fetchEntry, "./package.json": "./package.json" },
    sideEffects: false,
  });
  removeDeadLinks(directory);
  return directory;
}

if (process.argv[2] === undefined) rmSync(release, { recursive: true, force: true });
else if (existsSync(release) && readdirSync(release).length > 0) {
  console.error(`${release} isn't empty. Name a new or empty directory.`);
  process.exit(1);
}
const sdk = await makeClient();
for (const directory of [makeServer(sdk), sdk]) {
  const packed = execFileSync("npm", ["pack", "--silent", "--pack-destination", release], { cwd: directory });
  console.log(path.join(path.relative(process.cwd(), release), packed.toString().trim()));
}
