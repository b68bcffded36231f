/** Imports a complete export, by sending its entries in batches (docs/design/export.md#importing). */
import { createHash } from "node:crypto";
import { ByteWriter, invalidConfiguration, QuipuError } from "@quipu/core";
import { encodeUtf8 } from "@quipu/protocol";
import { slot as slotNumber, tagOfSlot } from "@quipu/routing";
import {
  importedEntriesMax,
  type Operation,
  type SharedEntry,
  type SlotEntry,
  slotOfEntry,
  writeOperation,
} from "@quipu/state";
import type { Target } from "./create-entry.ts";
import type { DumpRecord } from "./file-record.ts";
import { PlainImport } from "./import-plain.ts";
import { hasRules } from "./import-rules.ts";
import { conflictOf } from "./left-out.ts";
import type { Report } from "./report.ts";

type SlotRecord = Extract<DumpRecord, { readonly dump: "slot" }>;

export interface DumpImportOptions {
  /** Connects to a database. It is called once for each. */
  readonly targetOf: (database: number) => Promise<Target>;
  readonly overwrites: boolean;
  /** If true, the tokens of imported users work, also those that were revoked after the export. */
  readonly keepsTokens: boolean;
  /** The number of lines in the file. */
  readonly lines: number;
}

/** A request is sent when it has this many entries, or bytes. A command in the log has room for 3 MiB. */
const requestEntriesMax = 4_000;
const requestBytesMax = 1536 * 1024;
/** The members that one operation adds to a set, far within its steps. */
const membersMax = 200;
const membersBytesMax = 64 * 1024;
/** The most entries that may have to follow in the same operation: the counters of a hold, and that hold. */
const heldTogetherMax = 300;

/** The entries of one operation. */
interface Group {
  readonly database: number;
  readonly slot: number;
  readonly records: SlotRecord[];
  bytes: number;
}

export class DumpImport {
  readonly #options: DumpImportOptions;
  readonly #report: Report;
  readonly #plain = new Map<number, Promise<PlainImport>>();
  readonly #users: object[] = [];
  #exportedAtMs = 0;
  #shared: SharedEntry[] = [];
  #groups: Group[] = [];
  /** The members of a set have operations of their own. */
  #latest: { set?: Group; others?: Group } = {};
  #entries = 0;
  #bytes = 0;
  /** Prefix rules are set together, after the last of them. */
  #isAmongRules = false;
  /** The request that is on its way. There is only one, so that entries arrive in the order of the file. */
  #sending: Promise<void> = Promise.resolve();

  constructor(options: DumpImportOptions, report: Report) {
    this.#options = options;
    this.#report = report;
  }

  async put(record: DumpRecord): Promise<void> {
    const wasRule = this.#isAmongRules;
    this.#isAmongRules = record.dump === "plain" && hasRules(record.plain);
    if (wasRule && !this.#isAmongRules) await this.#finishPlain();
    if (record.dump === "slot") return await this.#add(record);
    if (record.dump === "user") {
      // Users are added last, but a server that won't take them says so first.
      if (this.#users.push(record.user) === 1) await this.#addUsers([]);
    } else if (record.dump === "shared") {
      if (this.#groups.length > 0 || this.#bytes + record.bytes > requestBytesMax) await this.#send();
      this.#shared.push(record.entry);
      this.#bytes += record.bytes;
    } else {
      await this.#send();
      await this.#sending;
      await this.#putAlone(record);
    }
  }

  async #putAlone(record: Exclude<DumpRecord, { readonly dump: "slot" | "shared" | "user" }>): Promise<void> {
    if (record.dump === "start") {
      this.#exportedAtMs = record.atMs;
      // A server that cannot take the file says so before anything has changed.
      await this.#run([{ type: "importShared", database: null, entries: [] }]).catch(explainRefusal);
    } else if (record.dump === "script") {
      const { source, owner } = record;
      const script = { hash: new Uint8Array(createHash("sha1").update(source).digest()), source };
      await this.#run([{ type: "loadScript", database: null, script, ...(owner === undefined ? {} : { owner }) }]);
    } else if (record.dump === "end") {
      if (this.#users.length === 0) return;
      this.#report[this.#options.keepsTokens ? "users" : "usersWithoutToken"] = await this.#addUsers(this.#users);
    } else {
      const plain = await this.#plainOf(record.database);
      await plain.put(record.plain);
      if (!this.#isAmongRules) await plain.finish();
    }
  }

  /** Resolves to the number of those that are new. */
  async #addUsers(users: readonly object[]): Promise<number> {
    const { target } = await this.#plainOf(0);
    const request = JSON.stringify({ keepsTokens: this.#options.keepsTokens, users });
    return Number(await target.bulk.runIdempotent(["Q.IMPORT", "USERS", request]));
  }

  async #add(record: SlotRecord): Promise<void> {
    const { database, entry, bytes } = record;
    const slot = slotOfEntry(entry);
    const kind = entry.type === "members" ? "set" : "others";
    let group = this.#latest[kind];
    const continues =
      group?.slot === slot && group.database === database && (kind === "others" || isSameSet(group, entry));
    if (group === undefined || !continues || !hasRoom(group, record)) {
      const isFull = this.#entries >= requestEntriesMax || this.#bytes + bytes > requestBytesMax;
      // The operations of a request run side by side, and the rest of a slot or a set must follow its beginning.
      if (isFull || continues || this.#shared.length > 0) await this.#send();
      group = this.#latest[kind] = { database, slot, records: [], bytes: 0 };
      this.#groups.push(group);
    }
    group.records.push(record);
    group.bytes += bytes;
    this.#bytes += bytes;
    this.#entries += 1;
  }

  /** Starts to send what has been gathered, when the request before it is done. */
  async #send(): Promise<void> {
    const groups = this.#groups;
    const operations = groups.map((group) => this.#operationOf(group));
    if (this.#shared.length > 0) operations.push({ type: "importShared", database: null, entries: this.#shared });
    this.#groups = [];
    this.#latest = {};
    this.#shared = [];
    this.#entries = this.#bytes = 0;
    await this.#sending;
    if (operations.length === 0) return;
    this.#sending = this.#run(operations).then((leftOut) => this.#account(groups, leftOut));
    // The next call reports a failure.
    this.#sending.catch(() => undefined);
  }

  #operationOf({ database, slot, records }: Group): Operation {
    const all = records.map(({ entry }) => entry);
    const [first] = all;
    const members = all.flatMap((entry) => (entry.type === "members" ? entry.members : []));
    return {
      type: "importSlot",
      database,
      key: encodeUtf8(`{${tagOfSlot(slotNumber(slot))}}`),
      exportedAtMs: this.#exportedAtMs,
      // Even a slow import has brought all primary entries by then.
      partsStayMs: 5_000 + this.#options.lines,
      entries: first?.type === "members" ? [{ ...first, members }] : all,
    };
  }

  /** Resolves, for each operation, to the indexes of the entries that it has left out. */
  async #run(operations: readonly Operation[]): Promise<readonly (readonly number[])[]> {
    const writer = new ByteWriter(64 * 1024);
    for (const operation of operations) writeOperation(writer, operation);
    const { target } = await this.#plainOf(0);
    const reply = await target.bulk.runIdempotent(["Q.IMPORT", "ENTRIES", writer.bytes()]);
    return (reply as readonly (readonly bigint[])[]).map((indexes) => indexes.map(Number));
  }

  /** An entry that the server has already is treated like the line of any other file: compared, and perhaps replaced. */
  async #account(groups: readonly Group[], leftOut: readonly (readonly number[])[]): Promise<void> {
    const present: SlotRecord[] = [];
    for (const [at, { records }] of groups.entries()) {
      const indexes = new Set(leftOut[at]);
      for (const [index, record] of records.entries()) {
        if (indexes.has(record.entry.type === "members" ? 0 : index)) present.push(record);
        else this.#count(record.entry);
      }
    }
    const conflicts = await Promise.all(
      present.map(async ({ database, entry }) =>
        conflictOf((await this.#plainOf(database)).target, entry, this.#options.overwrites),
      ),
    );
    for (const [at, { database, entry, plain }] of present.entries()) {
      const conflict = conflicts[at];
      // A value that replaced another would belong to no grant, and so never expire.
      const overwrites = this.#options.overwrites && !(entry.type === "key" && entry.grants.length > 0);
      if (conflict !== undefined) this.#report.count(conflict);
      else if (plain !== undefined) await (await this.#plainOf(database)).put(plain, overwrites);
    }
    await this.#finishPlain();
  }

  async #finishPlain(): Promise<void> {
    for (const plain of this.#plain.values()) await (await plain).finish();
  }

  #count(entry: SlotEntry): void {
    const report = this.#report;
    const { type } = entry;
    if (type === "keyRule" || type === "period" || type === "plan") report.rules += 1;
    else if (type === "hold") report.holds += entry.content.spread?.type === "part" ? 0 : 1;
    else if (type !== "key" && type !== "field" && type !== "members") report.ids += 1;
    else {
      report.read += 1;
      report.count("created");
    }
  }

  #plainOf(database: number): Promise<PlainImport> {
    const { targetOf, overwrites } = this.#options;
    const plain =
      this.#plain.get(database) ??
      targetOf(database).then((target) => new PlainImport(target, overwrites, this.#report));
    this.#plain.set(database, plain);
    return plain;
  }
}

function isSameSet({ records: [first] }: Group, entry: SlotEntry): boolean {
  if (first?.entry.type !== "members" || entry.type !== "members") return false;
  return first.entry.of === entry.of && Buffer.compare(first.entry.key, entry.key) === 0;
}

function hasRoom({ records, bytes }: Group, { bytes: added }: SlotRecord): boolean {
  const last = (records.at(-1) as SlotRecord).entry;
  if (last.type === "members") return records.length < membersMax && bytes < membersBytesMax;
  if (last.type === "key" && last.isHeld) return records.length < importedEntriesMax;
  return records.length < importedEntriesMax - heldTogetherMax && bytes + added <= requestBytesMax;
}

function explainRefusal(error: unknown): never {
  if (!(error instanceof QuipuError) || error.outcome !== "definite") throw error;
  if (error.code !== "NOT_PERMITTED" && error.code !== "INVALID_ARGUMENT" && error.code !== "VERSION_TOO_OLD")
    throw error;
  const needs = "a complete export needs an admin, and a server of version 2.0 or later whose upgrade is finished";
  throw invalidConfiguration(`${needs} (${error.message}). Nothing was imported`);
}
