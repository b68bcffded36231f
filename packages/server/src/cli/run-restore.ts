/** `quipu restore`: what the command does. */
import { existsSync, readdirSync, rmSync } from "node:fs";
import path from "node:path";
import type { RestoreReport, Skipped } from "@quipu/cluster";
import { QuipuError } from "@quipu/core";
import { openPlace, readKey } from "../backup/place.ts";
import { RestoreChoice } from "../backup/restore-choice.ts";
import { restoreInto } from "../backup/restore-into.ts";
import { ReadProgress } from "./backup-progress.ts";
import { undoneIfInterrupted } from "./interrupt.ts";
import { printResult } from "./output.ts";
import { countOf, type PlaceOptions } from "./run-backup.ts";
import { formatCount, formatTable } from "./terminal/table.ts";

interface RestoreOptions extends PlaceOptions {
  readonly data: string;
  readonly backup?: string;
  /** Wall clock, ms since the epoch. */
  readonly at?: number;
  readonly skip: number;
  readonly shards?: number;
}

/** More would hide the rest of the answer; --output json has all. */
const skippedShownMax = 20;

export async function runRestore(options: RestoreOptions): Promise<void> {
  const { from, keyFile, data, output } = options;
  requireEmpty(data);
  const progress = new ReadProgress();
  const place = { blobs: await openPlace(from), key: readKey(keyFile), onRead: progress.onRead };
  const wasThere = existsSync(data);
  const choice = new RestoreChoice(place, options);
  const { report, id, moment, notes } = await choice.use(async ({ backup, later, ...chosen }) => {
    progress.begin(options.skip > 0 ? [backup, ...later] : [backup]);
    // No server would start on what is left of a failed restore.
    const restored = await undoneIfInterrupted(
      () => restoreInto(options, backup, later),
      () => empty(data, !wasThere),
    ).catch((error: unknown) => {
      empty(data, !wasThere);
      throw error;
    });
    return { report: restored, ...chosen };
  });
  progress.finish();
  const skipped = report.skipped.map(textsOf);
  const result = {
    backup: id,
    moment,
    data: path.resolve(data),
    keys: report.keys,
    shards: report.shards,
    skipped,
    notes: [...notes, ...missingRuleNotes(skipped)],
  };
  printResult(output, result, () => textOf(result));
}

type Result = Pick<RestoreReport, "keys" | "shards"> & {
  readonly backup: string;
  /** That it shows. */
  readonly moment: string;
  readonly data: string;
  readonly skipped: readonly SkippedTexts[];
  readonly notes: readonly string[];
};

/** The directory was empty before. */
function empty(directory: string, isRemoved: boolean): void {
  if (!existsSync(directory)) return;
  for (const name of readdirSync(directory)) rmSync(path.join(directory, name), { recursive: true, force: true });
  if (isRemoved) rmSync(directory, { recursive: true, force: true });
}

function requireEmpty(data: string): void {
  if (!existsSync(data) || readdirSync(data).length === 0) return;
  const text = `${path.resolve(data)} is not empty: restore into a new directory. Nothing was changed`;
  throw new QuipuError("INVALID_CONFIGURATION", text);
}

interface SkippedTexts {
  readonly key: string;
  readonly database: number;
  readonly from: string;
  readonly to: string;
  readonly hasRule: boolean;
}

function textsOf({ database, key, from, to, hasRule }: Skipped): SkippedTexts {
  return { key: Buffer.from(key).toString(), database, from, to, hasRule };
}

/** A restore does not bring back later rules: the operator may go back because of them. */
function missingRuleNotes(skipped: readonly SkippedTexts[]): readonly string[] {
  const count = skipped.filter(({ hasRule }) => !hasRule).length;
  if (count === 0) return [];
  return [
    `The rule ONLYUP of ${countOf(count, "counter")} came after this moment, so the restored cell does not have it. ` +
      "Set it again before clients connect: quipu rules apply, or Q.RULE SET prefix ONLYUP.",
  ];
}

function textOf({ backup, moment, data, keys, shards, skipped, notes }: Result): string {
  const lines = [
    `${data} has the ${countOf(keys, "key")} of backup ${backup}, in ${countOf(shards, "shard")}, as they were at ${moment}.`,
    ...notes,
  ];
  if (skipped.length > 0) {
    const columns = [
      { title: "key" },
      { title: "was", align: "right" },
      { title: "goes on after", align: "right" },
      { title: "rule ONLYUP" },
    ] as const;
    const rows = skipped
      .slice(0, skippedShownMax)
      .map(({ key, from, to, hasRule }) => [key, from, to, hasRule ? "restored" : "missing"]);
    lines.push("", "These counters may only grow, and jumped ahead. The numbers between are not used:", "");
    lines.push(formatTable(columns, rows));
    const more = skipped.length - rows.length;
    if (more > 0) lines.push(`… and ${formatCount(more)} more; --output json shows all.`);
  }
  return [...lines, "", "Next: make sure that no node of the old cell runs, and start it: quipu start --data …"].join(
    "\n",
  );
}
