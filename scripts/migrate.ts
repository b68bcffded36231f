/**
 * `npm run migrate -- OLD NEW`: moves the data of a build before 1.0.0 into a new data directory (docs/operate/upgrades.md).
 * The old build reads a copy of its data, that becomes a complete export, and today's server imports it.
 */
import { existsSync, realpathSync, rmSync, writeFileSync } from "node:fs";
import path from "node:path";
import { parseArgs } from "node:util";
import { invalidConfiguration } from "@quipu/core";
import { commandOf, commits, loadBuild } from "./migrate/builds.ts";
import { importInto, restoreOld } from "./migrate/commands.ts";
import { NewDirectory } from "./migrate/new-directory.ts";
import {
  commitOfBackups,
  commitOfDirectory,
  copyOfStandby,
  copyStopped,
  isDataDirectory,
  requireStopped,
  restoredAtMsOf,
} from "./migrate/old-data.ts";
import { readSharedLog } from "./migrate/shared-log.ts";
import { writeExport } from "./migrate/write-export.ts";

const usage = `Usage: npm run migrate -- OLD NEW [options]

Moves the data of commit 5c64e61b, 26efaf5e or f026acd into the new data directory NEW. OLD is
the data directory of a stopped server or standby, or a backup location. It is only read.

  --also DIR          the data directory of another node of the cluster; name each of them
  --export FILE       where to keep the complete export (default: NEW.jsonl)
  --endpoints LIST    f026acd only: the etcd or ZooKeeper that nodes without a cell have shared
  --forget-http-keys  f026acd only: accept that a retry over HTTP is applied again
  --build COMMIT      instead of migrating, build that commit and print the path of its quipu

For a backup or a standby, these options go to quipu restore of the old build:
  --key-file FILE, --backup ID, --at TIME, --log-time, --cluster ID, --ignore-cluster ID, --skip N`;

const restoreOptions = {
  "key-file": { type: "string" },
  backup: { type: "string" },
  at: { type: "string" },
  "log-time": { type: "boolean" },
  cluster: { type: "string" },
  "ignore-cluster": { type: "string", multiple: true },
  skip: { type: "string" },
} as const;

async function migrate(): Promise<void> {
  const { values, positionals } = parseArgs({
    allowPositionals: true,
    options: {
      ...restoreOptions,
      also: { type: "string", multiple: true },
      endpoints: { type: "string" },
      export: { type: "string" },
      "forget-http-keys": { type: "boolean" },
      build: { type: "string" },
      help: { type: "boolean" },
    },
  });
  const {
    also = [],
    endpoints,
    export: exportTo,
    "forget-http-keys": forgetsHttpKeys = false,
    build: wanted,
    help,
    ...ofRestore
  } = values;
  if (help === true) return console.log(usage);
  if (wanted !== undefined) {
    const known = commits.find((each) => each === wanted);
    if (known === undefined) throw invalidConfiguration(`--build takes one of ${commits.join(", ")}`);
    return console.log(commandOf(known));
  }
  const [old, next, extra] = positionals;
  if (old === undefined || next === undefined || extra !== undefined)
    throw invalidConfiguration(`name OLD and NEW.\n\n${usage}`);
  const target = path.resolve(next);
  const file = path.resolve(exportTo ?? `${target}.jsonl`);
  const sources = [old, ...also];
  for (const source of sources) for (const written of [target, file]) requireOutside(written, source);
  requireOutside(file, target);
  const ofStandby = copyOfStandby(old);
  if (ofStandby !== undefined) requireStopped(old);
  const from = ofStandby ?? old;
  const isBackup = !isDataDirectory(from);
  if (endpoints !== undefined && (isBackup || also.length > 0))
    throw invalidConfiguration("--endpoints takes the data directory of one node, and no --also");
  const commit = isBackup
    ? await commitOfBackups(from, ofRestore["key-file"], ofRestore.backup)
    : commitOfDirectory(old, endpoints !== undefined);
  const restoreWords = Object.entries(ofRestore).flatMap(([name, value]) =>
    [value].flat().map((each) => (each === true ? `--${name}` : `--${name}=${each}`)),
  );
  if (isBackup ? also.length > 0 : restoreWords.length > 0)
    throw invalidConfiguration(
      isBackup ? "--also is only for data directories" : `${restoreWords[0]} is only for backups`,
    );
  for (const other of also)
    if (commitOfDirectory(other) !== commit) throw invalidConfiguration(`${other} is from another build than ${old}`);
  if (existsSync(file)) throw invalidConfiguration(`${file} exists; remove it, or name another file with --export`);

  console.log(`${old} is from commit ${commit}.`);
  if (ofStandby !== undefined)
    console.log("It is a standby, and may lack the last changes. If its primary cluster still exists, migrate that.");
  const build = await loadBuild(commit);
  const directory = new NewDirectory(target);
  let step: "export" | "import" | "check" | "done" = "export";
  process.on("exit", () => {
    // The export of a directory that has changed meanwhile lacks those changes.
    if (step === "export" || step === "check") rmSync(file, { force: true });
    if (step !== "done") directory.discard();
  });
  writeFileSync(file, "", { mode: 0o600 });
  const copyOf = (at: number): string => path.join(directory.scratch, `old-${at}`);
  if (isBackup) await restoreOld(commit, ["--from", from, "--data", copyOf(0), ...restoreWords]);
  const checks = isBackup ? [] : sources.map((source, at) => copyStopped(source, copyOf(at)));
  const directories = sources.map((_, at) => copyOf(at));
  const restoredAtMs = commit === "f026acd" ? 0 : restoredAtMsOf(isBackup ? copyOf(0) : old);
  const sharedLog = endpoints === undefined ? undefined : await readSharedLog(build.code, copyOf(0), endpoints);
  const exported = await writeExport(build, { directories, sharedLog, file, forgetsHttpKeys, restoredAtMs });
  const { notes, needsLogin } = exported;
  for (const copy of directories) rmSync(copy, { recursive: true });
  const requireUnchanged = async (): Promise<void> => {
    for (const check of checks) check();
    await sharedLog?.requireUnchanged();
  };
  // The export stays if the import fails, so it must be fit for use by then.
  await requireUnchanged();
  if (notes.length > 0) console.log(`\nWhat differs:\n${notes.map((note) => `- ${note}`).join("\n")}\n`);
  step = "import";
  await importInto(directory.data, file, exported);
  step = "check";
  await requireUnchanged();
  directory.complete();
  step = "done";
  const login = needsLogin ? " --admin-secret-file FILE" : "";
  console.log(`\nThe data is in ${target}. Start it with: quipu start --data ${target}${login}`);
  console.log(`For another cluster, run quipu import ${file} --users keep. Otherwise delete that file.`);
}

/** Resolves the symbolic links in a path whose end need not exist. */
function realPathOf(file: string): string {
  return existsSync(file) ? realpathSync(file) : path.join(realPathOf(path.dirname(file)), path.basename(file));
}

function requireOutside(file: string, directory: string): void {
  const inside = `${realPathOf(path.resolve(directory))}${path.sep}`;
  if (`${realPathOf(file)}${path.sep}`.startsWith(inside))
    throw invalidConfiguration(`${file} must be outside ${directory}`);
}

// npm runs a script in the root of the repository, but paths are relative to where it was called.
process.chdir(process.env["INIT_CWD"] ?? ".");
for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"]) process.on(signal, () => process.exit(1));
try {
  await migrate();
} catch (error) {
  // The errors of an old build are of other classes. One without a code is a bug, and needs its stack.
  console.error(error instanceof Error && "code" in error ? `Nothing was migrated: ${error.message}` : error);
  process.exit(1);
}
