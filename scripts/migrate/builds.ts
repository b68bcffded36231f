/** Builds a commit from before 1.0.0 out of this repository's history, and loads the modules that read its data. */
import { spawnSync } from "node:child_process";
import { existsSync, mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { homedir } from "node:os";
import path from "node:path";
import { pathToFileURL } from "node:url";
import { invalidConfiguration, invariant } from "@quipu/core";
import type { OldCode } from "./old-types.ts";

export const commits = ["5c64e61b", "26efaf5e", "f026acd"] as const;
export type Commit = (typeof commits)[number];

export interface OldBuild {
  readonly commit: Commit;
  readonly code: OldCode;
}

/** A replacement in a compiled module. None changes what the build stores or how it applies its log. */
type Patch = readonly [module: string, before: string, after: string];

interface Recipe {
  readonly hash: string;
  /** As PACKAGE/PATH, for packages/PACKAGE/dist/PATH.js. */
  readonly modules: readonly string[];
  readonly patches: readonly Patch[];
}

const showTables = (tables: string): readonly Patch[] => [
  [`${tables}/rules/rule-table`, "get list() {", "get earlierRetention() { return this.#before; } get list() {"],
  [
    `${tables}/holds/hold-store`,
    "isOf(id, {",
    "fingerprintOf(id) { return { low: this.#words.word(id, fieldLow), high: this.#words.word(id, fieldHigh) }; } isOf(id, {",
  ],
];

/** Lets the dry run of a recovery also read a single server, and a restored directory that was never started. */
const recoverAny = (logs: string, recovery: string, id: string): readonly Patch[] => [
  [logs, "if (isAlone &&", "if (false && isAlone &&"],
  [recovery, `if (last?.${id} === present.${id})`, "if (present.startsAfter > 0)"],
  [recovery, "(options, present, last)", "(options, present, last ?? {})"],
];

const within = (folder: string, names: string): readonly string[] =>
  names.split(" ").map((name) => `${folder}/${name}`);

const everywhere = ["core/mod", "log/write-ahead-log/format", "protocol/mod", "consensus/mod"];
const withCells = [
  ...everywhere,
  ...within("server", "data-directory ports/node-ports ports/crypto-random"),
  "cluster/cell/recovery",
  ...within("counters", "machine codec transactions/finish transactions/replies transactions/fingerprint"),
];

const recipes: Readonly<Record<Commit, Recipe>> = {
  "5c64e61b": {
    hash: "5c64e61ba91ef6d9061af1d1175a1db6efe47ac2",
    modules: [
      ...everywhere,
      ...within("platform", "data-directory/data-directory ports/node-ports ports/crypto-random"),
      "cluster/recovery/recovery",
      ...within("state", "machine/machine record/codec record/record apply/apply-once access/overdue"),
      ...within("state", "transactions/finish transactions/replies collections/sorted-set"),
      ...within("tables", "common/codec-outcome common/field-name counters/grants rules/window-entry"),
      "store/checkpoint/load",
      "shard/transactions/reply-plan",
    ],
    patches: [
      ...showTables("tables"),
      ...recoverAny("cluster/recovery/surviving-logs", "cluster/recovery/recovery", "cluster"),
    ],
  },
  "26efaf5e": {
    hash: "26efaf5edec1e57e673bb797398c4471e392249a",
    modules: [
      ...withCells,
      ...within("counters", "codec-outcome sent-commands overdue hashes/field-name rules/window-entry"),
      "cluster/transactions/reply-plan",
    ],
    patches: [...showTables("counters"), ...recoverAny("cluster/cell/left-logs", "cluster/cell/recovery", "cell")],
  },
  f026acd: {
    hash: "f026acdf1cbcd081c048a976123df9a015b29c92",
    modules: [
      ...withCells,
      "counters/opcodes",
      "counters/record",
      "server/node-log",
      "cluster/state-store",
      "cluster/cell/left-logs",
      ...within("server/engines", "service-engines service-settings"),
      ...within("cluster/snapshot", "repository install"),
      ...within("log", "virtual-log/chain engines/external/batch"),
      "log-etcd/client",
      "log-zookeeper/client",
    ],
    patches: [
      ["counters/machine", "get logTimeMs() {", "get state() { return this.#state; } get logTimeMs() {"],
      ...recoverAny("cluster/cell/left-logs", "cluster/cell/recovery", "cell"),
      ["cluster/cell/left-logs", "async function replayShard(", "export async function replayShard("],
    ],
  },
};

const repository = path.resolve(import.meta.dirname, "../..");

/** Returns the directory of the built commit. The first call builds it, which needs git, npm and its registry. */
function builtCheckout(commit: Commit): string {
  const cache = process.env["XDG_CACHE_HOME"] || path.join(homedir(), ".cache");
  const checkout = path.join(cache, "quipu", "builds", commit);
  if (existsSync(checkout)) return checkout;
  const { hash } = recipes[commit];
  if (spawnSync("git", ["cat-file", "-e", `${hash}^{commit}`], { cwd: repository }).status !== 0) {
    const next = "Use a clone with the whole history; in a shallow one, run git fetch --unshallow";
    throw invalidConfiguration(`the data is from commit ${commit}, which git cannot find in ${repository}. ${next}`);
  }
  console.log(`Building commit ${commit} in ${checkout}. This takes a few minutes, once.`);
  const unfinished = `${checkout}.${process.pid}`;
  mkdirSync(unfinished, { recursive: true });
  try {
    run(repository, "git", "archive", "--output", path.join(unfinished, "source.tar"), hash);
    run(unfinished, "tar", "-xf", "source.tar");
    run(unfinished, "npm", "ci", "--include=dev", "--ignore-scripts", "--no-audit", "--no-fund");
    run(unfinished, "npm", "run", "build");
    if (!existsSync(checkout)) renameSync(unfinished, checkout);
  } finally {
    rmSync(unfinished, { recursive: true, force: true });
  }
  return checkout;
}

function run(cwd: string, command: string, ...words: readonly string[]): void {
  // npm run has set this variable to today's checkout.
  const env = { ...process.env, npm_config_local_prefix: undefined };
  const { status, error, stdout, stderr } = spawnSync(command, words, { cwd, env, encoding: "utf8" });
  if (status !== 0)
    throw invalidConfiguration(`${command} ${words.join(" ")} failed: ${error?.message ?? stdout + stderr}`);
}

export function commandOf(commit: Commit): string {
  return path.join(builtCheckout(commit), "node_modules", ".bin", "quipu");
}

export async function loadBuild(commit: Commit): Promise<OldBuild> {
  const checkout = builtCheckout(commit);
  const fileOf = (module: string): string => path.join(checkout, "packages", `${module.replace("/", "/dist/")}.js`);
  const { modules, patches } = recipes[commit];
  for (const [module, before, after] of patches) {
    const text = readFileSync(fileOf(module), "utf8");
    if (text.includes(after)) continue;
    invariant(text.includes(before), `${fileOf(module)} lacks "${before}": delete ${checkout}, and try again`);
    const next = `${fileOf(module)}.${process.pid}`;
    writeFileSync(next, text.replace(before, after));
    renameSync(next, fileOf(module));
  }
  const all: Record<string, unknown> = {};
  for (const module of modules) Object.assign(all, await import(pathToFileURL(fileOf(module)).href));
  const earlierNames = { takeDataDirectory: "holdDataDirectory", recoverCluster: "recoverCell" };
  for (const [name, earlier] of Object.entries(earlierNames)) all[name] = all[earlier] ?? all[name];
  return { commit, code: all as unknown as OldCode };
}
