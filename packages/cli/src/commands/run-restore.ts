/** Implements `quipu restore` and `quipu datastore adopt`. */
import { isDeepStrictEqual } from "node:util";
import {
  adoptCluster,
  type Chosen,
  lastSystemState,
  RestoreChoice,
  type RestoreReport,
  type RestoreSelector,
  type Skipped,
} from "@quipu/backup";
import { clusterText, invalidConfiguration, QuipuError } from "@quipu/core";
import { countOf, formatCount, formatTable } from "@quipu/platform/terminal/table";
import { clientDatabaseOf, clientKeyOf, fieldOf, firstFieldDatabase } from "@quipu/state";
import { withConnection } from "quipudb/backup/datastore-connection";
import { openLocation } from "quipudb/backup/location";
import { type UserAccess, usersIn } from "quipudb/users/users";
import { ReadProgress } from "./backup-progress.ts";
import { withTemporaryWorkspace } from "./interrupt.ts";
import { printResult } from "./output.ts";
import { type ChoiceFlags, RestoreChoices } from "./restore-choices.ts";
import {
  type DatastoreFlags,
  datastoreOf,
  openTarget,
  type Restore,
  type RestoreTarget,
  startCommandOf,
} from "./restore-target.ts";
import type { LocationOptions } from "./run-backup.ts";

interface RestoreOptions extends LocationOptions, RestoreSelector, DatastoreFlags, ChoiceFlags {
  readonly data?: string;
  readonly shards?: number;
  /** True if `at` is log time, even where log time was behind the wall clocks. */
  readonly logTime?: boolean;
  readonly acceptDivergence?: boolean;
  readonly acceptUnencrypted?: boolean;
}

/**
 * The maximum number of skipped counters in the table. More would hide the rest of the output; `--output json` has all
 * of them.
 */
const skippedShownMax = 20;

export async function runRestore(options: RestoreOptions): Promise<void> {
  const { from, keyFile, output } = options;
  const target = await openTarget(options);
  const progress = new ReadProgress();
  const location = { ...(await openLocation(from, keyFile)), onRead: progress.onRead };
  const choice = new RestoreChoice(location, options);
  const choices = new RestoreChoices(options);
  const { report, id, cluster, moment, notes } = await choice.use(async (chosen) => {
    const restored = await target.fill(async (restore) => {
      const filled = await restoreChosen(options, choices, chosen, progress, restore);
      if (choice.plainPieces === undefined || options.acceptUnencrypted === true) return filled;
      const next = `To trust them, add --accept-unencrypted. To do without the archive, add --backup ${chosen.id}`;
      throw new QuipuError("BACKUP_CORRUPT", `${choice.plainPieces}. Nothing was restored.\n${next}`);
    });
    return { ...restored, id: chosen.id, cluster: chosen.backup.description.cluster, moment: chosen.moment };
  });
  progress.finish();
  const skipped = report.skipped.map(textsOf);
  const result = {
    cluster,
    backup: id,
    moment,
    ...target.place,
    keys: report.keys,
    shards: report.shards,
    isUpgraded: report.isUpgraded,
    skipped,
    notes: [...notes, ...missingRuleNotes(skipped), ...cappedNotes(skipped)],
  };
  printResult(output, result, () => textOf(result, floorLines(report), options));
}

async function restoreChosen(
  options: RestoreOptions,
  choices: RestoreChoices,
  { backup, later, successors, notes }: Chosen,
  progress: ReadProgress,
  restoreInto: Restore,
): Promise<{ readonly report: Omit<RestoreReport, "cluster">; readonly notes: readonly string[] }> {
  // Backups of other clusters are read even with `--skip 0`, for their fencing tokens.
  const read = later.filter(
    ({ description }) => options.skip !== 0 || description.cluster !== backup.description.cluster,
  );
  progress.begin([backup, ...read]);
  const warnings = new Set<string>();
  const replay = { acceptsDivergence: options.acceptDivergence, warn: (text: string) => warnings.add(text) };
  const report = await restoreInto({ ...options, ...replay, ...choices.options }, backup, read);
  if (options.at !== undefined && options.logTime !== true) requireNothingLater(report, options.at);
  const laterUsers: (readonly UserAccess[])[] = [];
  for (const state of choices.users.length > 0 && choices.usersChoice === "keep" ? successors : []) {
    laterUsers.push(usersIn(await withTemporaryWorkspace((replay) => lastSystemState(state, replay))));
  }
  const unrelated = read
    .filter(({ isUnrelated }) => isUnrelated === true && report.skipped.length > 0)
    .map(({ description: { cluster } }) => {
      return `ONLYUP counters also continue above those of cluster ${cluster}. If that cluster belongs to another application, restore again with --ignore-cluster ${cluster}.`;
    });
  return { report, notes: [...notes, ...warnings, ...unrelated, ...userNotes(choices, laterUsers)] };
}

/**
 * Throws if the restored state has changes that were made after `atMs` by the wall clock. For a minute after a start,
 * log time continues from where it stopped, so it does not tell when changes were made.
 */
function requireNothingLater({ lateByClock }: Pick<RestoreReport, "lateByClock">, atMs: number): void {
  const [first] = lateByClock.toSorted((left, right) => left.logTimeMs - right.logTimeMs);
  if (first === undefined) return;
  const [at, clock, logTime, before] = [atMs, first.clockMs, first.logTimeMs, first.logTimeMs - 1].map((ms) =>
    new Date(ms).toISOString(),
  );
  throw invalidConfiguration(
    `the state at ${at} includes changes made after that time. The servers had been down, and log time ` +
      `lagged behind their clocks for a minute after they started: a change at ${clock} has the log time ` +
      `${logTime}. Nothing was restored.\nTo restore to just before that change, use --at ${before} --log-time. If ` +
      "you meant a log time, as shown by quipu status, add --log-time",
  );
}

type Result = Pick<RestoreReport, "keys" | "shards"> &
  RestoreTarget["place"] & {
    readonly cluster: string;
    readonly backup: string;
    /** The moment that the restored state shows. */
    readonly moment: string;
    readonly skipped: readonly SkippedTexts[];
    readonly notes: readonly string[];
  };

interface SkippedTexts {
  readonly key: string;
  /** Null unless the counter is a field of a hash. */
  readonly field: string | null;
  readonly database: number;
  readonly from: string;
  readonly to: string;
  readonly target: string;
  readonly hasRule: boolean;
}

function textsOf({ database, key, ...numbers }: Skipped): SkippedTexts {
  return {
    key: Buffer.from(clientKeyOf(database, key)).toString(),
    field: database < firstFieldDatabase ? null : Buffer.from(fieldOf(key)).toString(),
    database: clientDatabaseOf(database),
    ...numbers,
  };
}

const nameOf = ({ key, field }: SkippedTexts): string => (field === null ? key : `${key} ${field}`);

/** Warns about ONLYUP counters whose maximum has stopped their jump. */
function cappedNotes(skipped: readonly SkippedTexts[]): readonly string[] {
  const capped = skipped.filter(({ to, target }) => BigInt(to) < BigInt(target));
  const [first] = capped;
  if (first === undefined) return [];
  return [
    `${countOf(capped.length, "ONLYUP counter")} stopped at the maximum and will reject additions, such as ${nameOf(first)} ` +
      `at ${first.to} instead of ${first.target}. If you raise the maximum or release a hold, make sure that the numbers ` +
      "in between aren't issued again. If these counters measure usage, restore with --skip PREFIX=0 instead.",
  ];
}

/**
 * Warns about ONLYUP rules that were set after the restored moment. A restore does not bring back later rules, because
 * they may be the reason for the restore.
 */
function missingRuleNotes(skipped: readonly SkippedTexts[]): readonly string[] {
  const count = skipped.filter(({ hasRule }) => !hasRule).length;
  if (count === 0) return [];
  return [
    `The ONLYUP rule for ${countOf(count, "counter")} was set after this time, so the restored cluster does not have it. Set ` +
      "it again before clients connect: quipu rules apply, or Q.RULE SET prefix ONLYUP.",
  ];
}

function floorLines({ hasFloors, isUpgraded }: Omit<RestoreReport, "cluster">): readonly string[] {
  if (!hasFloors) return [];
  const above =
    "An ONLYUP counter that doesn't exist yet starts above the skipped numbers too, until its window ends or its rule is deleted.";
  const upgraded =
    "That needs version 2.0, so the new cluster's upgrade is finished: version 1.0 can't run it, and remote access " +
    "needs TLS or --insecure. For version 1.0, restore again with --accept-repeated-numbers.";
  return isUpgraded ? ["", above, upgraded] : ["", above];
}

function textOf(result: Result, floors: readonly string[], flags: DatastoreFlags): string {
  const { cluster, backup, moment, keys, shards, skipped, notes } = result;
  const place = "data" in result ? result.data : result.datastore;
  return [
    `Restored ${countOf(keys, "key")} in ${countOf(shards, "shard")} to ${place}, as of ${moment} (backup ${backup}, cluster ${cluster}).`,
    ...notes,
    ...skippedLines(skipped),
    ...floors,
    "",
    `Next: make sure that the old cluster is stopped, then run: ${startCommandOf(result, flags)}`,
  ].join("\n");
}

function skippedLines(skipped: readonly SkippedTexts[]): readonly string[] {
  if (skipped.length === 0) return [];
  const columns = ["key", { right: "was" }, { right: "continues after" }, "rule ONLYUP"];
  const rows = skipped
    .slice(0, skippedShownMax)
    .map((each) => [nameOf(each), each.from, each.to, each.hasRule ? "restored" : "missing"]);
  const heading = "These ONLYUP counters jumped ahead. The skipped numbers will not be issued:";
  const more = skipped.length - rows.length;
  const rest = more > 0 ? [`… and ${formatCount(more)} more; --output json shows all.`] : [];
  return ["", heading, "", formatTable(columns, rows), ...rest];
}

export async function runAdopt(
  options: DatastoreFlags & ChoiceFlags & Pick<RestoreOptions, "acceptDivergence" | "output">,
): Promise<void> {
  const access = datastoreOf(options);
  if (access === undefined) throw invalidConfiguration("--datastore is required");
  const choices = new RestoreChoices(options);
  const warnings = new Set<string>();
  const replay = { acceptsDivergence: options.acceptDivergence, warn: (text: string) => warnings.add(text) };
  const report = await withTemporaryWorkspace(({ store }) =>
    withConnection(access, (connection) =>
      adoptCluster({
        ...connection,
        ...replay,
        store,
        ...choices.options,
      }),
    ),
  );
  const { keys, shards, isUpgraded } = report;
  const [cluster, adopted] = [report.cluster, report.adopted].map(clusterText);
  const [datastore, moment] = [access.datastore.text, new Date(report.cutMs).toISOString()];
  const skipped = report.skipped.map(textsOf);
  const notes = [...warnings, ...userNotes(choices, []), ...cappedNotes(skipped)];
  const lines = [
    `Adopted ${datastore} as the new cluster ${cluster}, with ${countOf(keys, "key")} in ${countOf(shards, "shard")} from cluster ${adopted}, as of ${moment}.`,
    ...notes,
    ...skippedLines(skipped),
    ...floorLines(report),
    "",
    `Next: start the nodes without their old data directories: ${startCommandOf({ datastore }, options)}`,
  ];
  const result = { cluster, adopted, moment, datastore, keys, shards, isUpgraded, skipped, notes };
  printResult(options.output, result, () => lines.join("\n"));
}

// Tells the operator which users a restore brings back. If they are kept, their tokens work again, even those revoked after the restored
// moment.

/** The maximum number of names listed. More would bury the rest of the output, and `quipu user list` shows them all. */
const namesShownMax = 20;

/**
 * Returns the notes about restored users. `later` has the final users of the original cluster, and of each cluster
 * restored from it.
 */
function userNotes(
  { users: restored, usersChoice }: RestoreChoices,
  later: readonly (readonly UserAccess[])[],
): readonly string[] {
  if (restored.length === 0) return [];
  const shown = restored.slice(0, namesShownMax).map(({ name }) => name);
  const names =
    shown.join(", ") + (restored.length > shown.length ? ` and ${restored.length - shown.length} more` : "");
  if (usersChoice === "disable")
    return [
      `These users are disabled: ${names}. To enable one, check its permissions and run: quipu user rotate NAME.`,
    ];
  const since = (holds: (user: UserAccess, last: UserAccess | undefined) => boolean): readonly UserAccess[] =>
    restored.filter((user) =>
      later.some((users) =>
        holds(
          user,
          users.find(({ name }) => name === user.name),
        ),
      ),
    );
  const rightsOf = ({ read, write, rules, isAdmin }: UserAccess): string =>
    JSON.stringify([read, write, rules, isAdmin]);
  const changes = [
    [since((_, last) => last === undefined), "were removed later and exist again", "quipu user remove NAME"],
    [
      since((user, last) => last !== undefined && user.tokenHashes.some((hash) => !last.tokenHashes.includes(hash))),
      "have working tokens that were revoked later",
      "quipu user rotate NAME, twice",
    ],
    [
      since((user, last) => last !== undefined && rightsOf(user) !== rightsOf(last)),
      "have their earlier permissions again",
      "quipu user add NAME, with the correct flags",
    ],
    [
      since((user, last) => last !== undefined && !isDeepStrictEqual(user.limits, last.limits)),
      "have their earlier limits again",
      "quipu user limit NAME",
    ],
    [
      since((user, last) => last !== undefined && last.sessionsEndedAtMs > user.sessionsEndedAtMs),
      "have live sessions that were killed later",
      "quipu user kill NAME --sessions",
    ],
  ] as const;
  const warnings = changes
    .filter(([users]) => users.length > 0)
    .map(([users, what, how]) => {
      return `Warning: these users ${what}: ${users.map(({ name }) => name).join(", ")}. Before clients connect: ${how}.`;
    });
  const safely =
    "To do that safely, first start the server with --bind 127.0.0.1 so that no other machine can reach it.";
  return [
    `These users can log in with the tokens and permissions they had at that time: ${names}. Review them with quipu user list.`,
    ...warnings,
    ...(warnings.length === 0 ? [] : [safely]),
  ];
}
