/** Commands about the value of a key: OBJECT, MEMORY USAGE. Tools use them to find large keys. */
import { keyTypes } from "@quipu/tables/common/counter-entry";
import { type CommandArguments, int64At, isWord, keyAt, syntaxError } from "./arguments.ts";
import { formatByContext, type ReplyWriter } from "./reply-format.ts";
import { type OperationCommand, operationRows, type Plan, type PlanContext } from "./rows.ts";

/** The result of the operation `measure` for a key. */
interface Measured {
  readonly kind: "integer" | (typeof keyTypes)[number];
  readonly fields: number;
  readonly measuredFields: number;
  /** The size of a string, or of the names and values of the measured fields. */
  readonly bytes: number;
  readonly longest: number;
}

/** Plans a `measure` operation. If the key exists, `show` writes the reply; otherwise the reply is null. */
function measuring(show: (reply: ReplyWriter, measured: Measured, args: CommandArguments) => void) {
  return (args: CommandArguments, { database }: PlanContext): Plan => ({
    operation: { type: "measure", database, key: keyAt(args, 2) },
    format: formatByContext,
    show(reply, outcome) {
      if (outcome.type !== "array") return reply.null();
      const [kind = 0, fields = 0, measuredFields = 0, bytes = 0, longest = 0] = outcome.items.map((item) =>
        item.type === "integer" ? Number(item.value) : 0,
      );
      const name = (["integer", ...keyTypes] as const)[kind] ?? "string";
      show(reply, { kind: name, fields, measuredFields, bytes, longest }, args);
    },
  });
}

/** Longest string that Redis stores together with its header. */
const embeddedBytesMax = 44;

/** Redis stores a hash as a list up to these sizes (its defaults for `hash-max-listpack-entries` and `-value`). */
const listedFieldsMax = 512;
const listedBytesMax = 64;

/** Returns the name of the encoding in which Redis would store the value. */
function encodingOf({ kind, fields, bytes, longest }: Measured): string {
  if (kind === "integer") return "int";
  if (kind === "string") return bytes <= embeddedBytesMax ? "embstr" : "raw";
  if (kind !== "hash") return fields === 0 ? "listpack" : kind === "set" ? "hashtable" : "skiplist";
  return fields <= listedFieldsMax && longest <= listedBytesMax ? "listpack" : "hashtable";
}

const notKept = (what: string) => measuring((reply) => reply.error(what));

/**
 * Memory of an entry in the table of counters, with its share of the index
 * (packages/tables/src/counters/key-store.ts).
 */
const entryBytes = 69;
/** Longer keys are stored outside the entry. */
const inlineKeyBytes = 16;

/** Approximate memory of the key, of a string, and of the fields of a hash. */
function memoryUsage(args: CommandArguments, context: PlanContext): Plan {
  if (args.length > 3) {
    if (args.length !== 5 || !isWord(args[3] as Uint8Array, "samples")) throw syntaxError();
    if (int64At(args, 4) < 0) throw syntaxError();
  }
  return showUsage(args, context);
}

const showUsage = measuring((reply, { fields, measuredFields, bytes }, args) => {
  const keyBytes = keyAt(args, 2).length;
  // Fields that were not measured are assumed to have the average size.
  const fieldBytes = measuredFields === 0 ? bytes : Math.round(fields * (entryBytes + bytes / measuredFields));
  reply.integer(entryBytes + (keyBytes > inlineKeyBytes ? keyBytes : 0) + fieldBytes);
});

const noFrequencies =
  "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note that when switching between policies at runtime LRU and LFU data will take some time to adjust.";

const readonlyKey = { syntax: "key", flags: ["readonly"], keyUse: ["RO"], since: "2.2.3" } as const;

export const objectSubcommands: readonly OperationCommand[] = operationRows("generic", [
  {
    ...readonlyKey,
    name: "object|encoding",
    summary: "Return int, embstr, raw, listpack or hashtable, as Redis would",
    plan: measuring((reply, measured) => reply.bulkText(encodingOf(measured))),
  },
  {
    ...readonlyKey,
    name: "object|refcount",
    summary: "Return 1: no two keys share a value",
    plan: measuring((reply) => reply.integer(1)),
  },
  {
    ...readonlyKey,
    name: "object|idletime",
    summary: "Always fails: access times are not tracked",
    plan: notKept("ERR idle times are not tracked because keys are never evicted"),
  },
  {
    ...readonlyKey,
    name: "object|freq",
    since: "4.0.0",
    summary: "Always fails: access counts are not tracked",
    plan: notKept(noFrequencies),
  },
]);

export const memorySubcommands: readonly OperationCommand[] = operationRows("server", [
  {
    ...readonlyKey,
    name: "memory|usage",
    syntax: "key [SAMPLES count]",
    categories: [],
    since: "4.0.0",
    summary: "Estimate a key's memory usage in bytes",
    plan: memoryUsage,
  },
]);
