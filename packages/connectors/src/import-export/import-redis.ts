/**
 * Copies counters, strings, hashes and sets from a running Redis. Later runs add the increase of the named counters, so that
 * an application can move to Quipu instance by instance: everything that an old instance counts in Redis arrives in
 * Quipu exactly once.
 *
 * A run first reads all of Redis to disk, which takes a third of the time. Then it makes the changes.
 */
import { invalidConfiguration } from "@quipu/core";
import { partCount } from "./entry-file.ts";
import { type Entry, nameText } from "./entry.ts";
import type { ImportOptions } from "./import-options.ts";
import { makeChanges } from "./make-changes.ts";
import { Report } from "./report.ts";
import { isSameSource, lossSince, type ServerMark } from "./redis-source.ts";

export async function importRedis(options: ImportOptions): Promise<Report> {
  const report = await run(options);
  report.conflicts = await options.directory.conflicts();
  return report;
}

async function run(options: ImportOptions): Promise<Report> {
  const { directory, source } = options;
  const marks = await source.marks();
  checkSource(options, marks);
  if (directory.progress.isCopied) await checkTarget(options);
  await checkRival(options);
  if (directory.progress.readAtMs !== null) {
    // The changes of an interrupted run may have been made, so finish them first and do not recompute them from newer
    // values. Its conflicts are on disk, and the run below finds its other problems again.
    const earlier = await makeChanges(options, new Report(), true);
    if (earlier.isStopped) return earlier;
  }
  const report = new Report();
  await readAll(options, marks, report);
  return report.isStopped ? report : makeChanges(options, report, false);
}

/** Refuses a different Redis than that of the last run, because its values would be mistaken for new counts. */
function checkSource(options: ImportOptions, marks: readonly ServerMark[]): void {
  const earlier = options.directory.progress.marksAfter;
  if (earlier.length === 0 || options.isSameSource || isSameSource(earlier, marks)) return;
  throw invalidConfiguration(
    `${options.source.name} is neither the Redis process that the last run read (${earlier[0]?.name}) nor a replica promoted from it, so nothing was changed. If it has the same data, for example after a restart, add --same-source. Otherwise choose another directory with --state`,
  );
}

/** Refuses to add if another import may have the same source, because both would add what Redis has counted. */
async function checkRival({ directory, counters, takesOver }: ImportOptions): Promise<void> {
  if (!directory.progress.hasRival) return;
  if (takesOver) return await directory.save({ hasRival: false });
  if (counters.length === 0) return;
  throw invalidConfiguration(
    "Quipu already had keys from this Redis before the first run with this --state, so another import may be adding the same counts. Nothing was changed. Use that import's directory or, if no other import will ever run, add --take-over",
  );
}

/** The number of keys of earlier runs that are looked up in Quipu. */
const checkedKeys = 100;

/**
 * Refuses a Quipu that has none of the keys of earlier runs, because it would get only the counts since the last run.
 */
async function checkTarget({ directory, target }: ImportOptions): Promise<void> {
  let checked = 0;
  for (let part = 0; part < partCount && checked < checkedKeys; part++) {
    const { taken } = await directory.part(part);
    const lasting = [...taken.values()].filter((entry) => !entry.isLeftAlone && entry.expiresAtMs === null);
    const found = await Promise.all(lasting.slice(0, checkedKeys).map(({ key }) => target.run(["EXISTS", key])));
    if (found.includes(1)) return;
    checked += found.length;
  }
  if (checked === 0) return;
  throw invalidConfiguration(
    "this Quipu has none of the keys that earlier runs copied: check --endpoint, or choose another directory with --state",
  );
}

function headerOf({ key, memberOf, expiresAtMs }: Entry): Entry {
  return { key, isHeader: true, value: Buffer.from(memberOf ?? "hash"), expiresAtMs };
}

async function readAll(options: ImportOptions, marksBefore: readonly ServerMark[], report: Report): Promise<void> {
  const { directory, source, counters, nowMs, onRead, isStopped } = options;
  const writer = await directory.newReading();
  // Only the first reading chooses them, because an entry must be in the same part in every run.
  const spreadHashes = new Set(directory.progress.spreadHashes);
  const isFirst = directory.progress.marksAfter.length === 0;
  const isSpread = ({ key, field, memberOf, isOfHugeHash }: Entry): boolean => {
    if (isFirst && isOfHugeHash === true) spreadHashes.add(nameText({ key }));
    return field === undefined || memberOf !== undefined || spreadHashes.has(nameText({ key }));
  };
  try {
    let keys = 0;
    for await (const { entries, isLast } of source.pages()) {
      for (const entry of entries) {
        writer.add(entry, isSpread(entry));
        if (entry.isFirstOfKey === true) writer.add(headerOf(entry), false);
      }
      keys += entries.length;
      onRead?.(keys);
      report.isStopped = isStopped?.() === true && !isLast;
      if (report.isStopped) return;
    }
    await writer.finish();
  } finally {
    writer.close();
  }
  const skipped = Object.fromEntries(source.skipped);
  const marksAfter = await source.marks();
  // Also compare with the start of the last reading, because Redis may have lost a key just after it was read.
  const loss =
    lossSince(directory.progress.marksAfter, marksAfter) ?? lossSince(directory.progress.marksBefore, marksAfter);
  if (loss !== undefined)
    await directory.addConflicts([`${loss}, so Quipu may be missing what Redis counted since the previous run`]);
  const mayHaveLost = loss !== undefined;
  await directory.save({
    readAtMs: await nowMs(),
    marksBefore,
    marksAfter,
    counters,
    mayHaveLost,
    skipped,
    spreadHashes: [...spreadHashes],
  });
}
