/** Imports a CSV or JSON lines file as a stream. If any line is invalid or doubtful, nothing is imported. */
import { decodeUtf8 } from "@quipu/protocol";
import { hasCode, QuipuError } from "@quipu/core";
import type { Client } from "quipudb-client";
import { Window } from "../common/in-flight-window.ts";
import { hasEnded } from "./make-changes.ts";
import { createBounded, createField, isField, type Target } from "./create-entry.ts";
import { shownText } from "./entry.ts";
import { changesOpenMax, weightOf } from "./limits.ts";
import type { BoundedEntry, CustomerPlanRecord } from "./quipu-reader.ts";
import { checkFile, readRecords, type RecordFile } from "./read-file.ts";
import { Report } from "./report.ts";

/** The reason reported for expired entries. */
const expired = "entry whose expiresAtMs is in the past";

export interface FileImportOptions extends RecordFile {
  readonly target: Target & Pick<Client, "setRule">;
  /** If true, the file's values replace different values in Quipu. */
  readonly overwrites: boolean;
  readonly onProgress?: (records: number) => void;
}

export async function importFile(options: FileImportOptions): Promise<Report> {
  const { target, overwrites, onProgress } = options;
  const report = new Report();
  await checkFile(options, report);
  if (report.badLineCount > 0) return report;
  const window = new Window(changesOpenMax);
  const write = async (entry: BoundedEntry): Promise<void> => {
    if (!window.hasRoom) await window.room();
    const creating = isField(entry) ? createField(target, entry, overwrites) : createBounded(target, entry, overwrites);
    const counted = creating.then((result) => report.count(result));
    window.add(counted, weightOf(entry));
  };
  // The SDK keeps the order of calls on a key or a hash tag, so a counter that follows gets its bounds and its period.
  const setOwn = async (command: "Q.BOUND" | "Q.PERIOD", name: Uint8Array, properties: string): Promise<void> => {
    if (!window.hasRoom) await window.room();
    const onError = (error: unknown): void => {
      // A period outlasts the rule that has allowed it, so an export can have one that is now refused.
      if (command !== "Q.PERIOD" || !isRefusedPeriod(error)) throw errorOfRule(decodeUtf8(name), error);
      report.rules -= 1;
      report.count({ key: shownText(name), why: `its period was not set: ${error.message}`, next: "again" });
    };
    window.add(target.run([command, name, ...properties.split(" ")]).catch(onError));
  };
  const setPlan = async ({ customer, plan }: CustomerPlanRecord): Promise<void> => {
    if (!window.hasRoom) await window.room();
    const onError = (error: unknown): void => {
      // A customer can have a plan that was removed at the moment at which it was given.
      if (!hasCode(error, "NOT_FOUND", "INVALID_ARGUMENT")) throw errorOfRule(decodeUtf8(customer), error);
      report.rules -= 1;
      report.count({ key: shownText(customer), why: `its plan was not set: ${error.message}`, next: "again" });
    };
    window.add(target.bulk.runIdempotent(["Q.PLAN", customer, plan]).catch(onError));
  };
  let wasPlan = false;
  for await (const { record } of readRecords(options)) {
    // These commands keep no order with others, and a counter that follows needs the limits of its customer's plan.
    if (wasPlan && !("plan" in record)) await window.empty();
    wasPlan = "plan" in record;
    if (!("value" in record)) {
      if ("plan" in record) await setPlan(record);
      else if ("plans" in record) {
        await target.bulk.runIdempotent(["Q.PLANS", "APPLY", JSON.stringify(record.plans)]).catch((error: unknown) => {
          throw errorOfRule(record.plans.prefix, error);
        });
      } else if ("key" in record) await setOwn("Q.BOUND", record.key, record.properties);
      else if ("customer" in record) await setOwn("Q.PERIOD", record.customer, record.properties);
      else {
        await target.setRule(record.rule, record.properties).catch((error: unknown) => {
          throw errorOfRule(record.rule, error);
        });
      }
      report.rules += 1;
      continue;
    }
    report.read += 1;
    onProgress?.(report.read);
    if (hasEnded(record, Date.now())) report.skipped = { [expired]: (report.skipped[expired] ?? 0) + 1 };
    else await write(record);
  }
  await window.empty();
  return report;
}

function isRefusedPeriod(error: unknown): error is QuipuError {
  return hasCode(error, "INVALID_ARGUMENT", "ONLY_UP");
}

function errorOfRule(name: string, error: unknown): unknown {
  if (!(error instanceof QuipuError)) return error;
  return new QuipuError(error.code, `cannot set the rule for ${name}: ${error.message}`, {
    outcome: error.outcome,
    cause: error,
  });
}
