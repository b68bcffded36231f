/**
 * Logs of generated scenarios, with the state hash after each record. They are in the repository, so that a change of
 * what a command computes fails a test (docs/testing.md#stored-logs).
 */
import { copyFileSync, readFileSync, writeFileSync } from "node:fs";
import { brotliCompressSync, brotliDecompressSync, constants } from "node:zlib";
import { ChunkBuilder, recordsOf } from "@quipu/backup";
import { ByteReader, ByteWriter, invariant, type Lsn, version } from "@quipu/core";
import { CounterMachine, type MachineLimits, operationsOf, readableCommandsOf } from "@quipu/state";
import { generate } from "./generator.ts";
import { importedOperations, importedWord } from "./imported-entries.ts";
import { planFile } from "./plan-file.ts";
import { plain, type Request, type Scenario, type Step } from "./request.ts";
import { runScenario } from "./run.ts";
import { session, startMs } from "./values.ts";

const file = new URL("../../testdata/stored-logs.br", import.meta.url);
const fileOfRelease = (release: string): URL => new URL(`releases/${release}/stored-logs.br`, file);

/** The logs of a node that has run one scenario. */
export interface StoredRun {
  readonly name: string;
  readonly limits: Partial<MachineLimits>;
  /** By shard, in ascending order, so a parent comes before its children. Each is one chunk of records. */
  readonly logs: readonly (readonly [shard: number, chunk: Uint8Array])[];
}

interface Applied {
  readonly machine: CounterMachine;
  readonly shard: number;
  readonly position: Lsn;
  readonly record: Uint8Array;
  readonly admission: string;
}

/** Replays a run from the beginning. Throws if a record gives another state than it names. */
export function replayRun({ name, limits, logs }: StoredRun, applied: (applied: Applied) => void): void {
  const children = new Map<number, CounterMachine>();
  for (const [shard, chunk] of logs) {
    const machine = children.get(shard) ?? new CounterMachine(limits);
    for (const [position, record] of recordsOf(chunk)) {
      try {
        const admission = machine.apply(position, record);
        const { stateSplit } = machine;
        while (stateSplit?.next(Infinity) === true);
        if (stateSplit !== undefined) children.set(stateSplit.split.child, stateSplit.child);
        applied({ machine, shard, position, record, admission });
      } catch (cause) {
        const what = `${name}, shard ${shard}, record ${position} (${[...new Set(typesIn(record))].join(", ")})`;
        throw new Error(`${what} is not replayed as it was: see docs/testing.md#stored-logs`, { cause });
      }
    }
  }
}

/** Returns the types of the commands in a record, and of their operations. */
function typesIn(record: Uint8Array): readonly string[] {
  return readableCommandsOf(record).flatMap((command) => [command, ...operationsOf(command)].map(({ type }) => type));
}

/** Keeps the present logs as those of this version, which are never written again. */
export function releaseStoredRuns(): void {
  copyFileSync(file, fileOfRelease(version));
}

/** Returns the present runs, or those of a release. */
export function readStoredRuns(release?: string): readonly StoredRun[] {
  const reader = new ByteReader();
  reader.reset(brotliDecompressSync(readFileSync(release === undefined ? file : fileOfRelease(release))));
  const runs: StoredRun[] = [];
  while (reader.remaining > 0) {
    const head = JSON.parse(new TextDecoder().decode(reader.bytes())) as Omit<StoredRun, "logs">;
    runs.push({ ...head, logs: Array.from({ length: reader.varint() }, () => [reader.varint(), reader.bytes()]) });
  }
  return runs;
}

/**
 * Stores the runs in `kept`, and new ones for the other scenarios. Resolves to the size of the file. Rejects, and writes
 * nothing, if a run in `kept` no longer means what it meant.
 */
export async function writeStoredRuns(kept: readonly StoredRun[]): Promise<number> {
  for (const run of kept) replayRun(run, () => undefined);
  const writer = new ByteWriter();
  for (const [name, scenario] of scenarios()) {
    const { logs, ...head } = kept.find((run) => run.name === name) ?? withHashes(await recorded(name, scenario));
    writer.bytesWithLength(new TextEncoder().encode(JSON.stringify(head)));
    writer.varint(logs.length);
    for (const [shard, chunk] of logs) {
      writer.varint(shard);
      writer.bytesWithLength(chunk);
    }
  }
  const params = { [constants.BROTLI_PARAM_QUALITY]: 9, [constants.BROTLI_PARAM_LGWIN]: 24 };
  const bytes = brotliCompressSync(writer.bytes(), { params });
  writeFileSync(file, bytes);
  return bytes.length;
}

/** The seeds of the stored scenarios. They were chosen for their operations, and for the small size of their logs. */
const seeds = [1, 2, 3, 4, 6, 7, 10, 13, 15];

function scenarios(): readonly (readonly [name: string, scenario: Scenario])[] {
  return [
    ...seeds.map((seed) => [`seed ${seed}`, generate(seed)] as const),
    ["rare commands", rareCommands()],
    ["books", books()],
    ["plans", plans()],
    ["import", imports()],
  ];
}

/**
 * What the generator seldom has: scripts that catch an error and then write, so that the state shows which errors can be
 * caught, and their text; and a few commands.
 */
function rareCommands(): Scenario {
  const source =
    "local reply = redis.pcall(ARGV[1], KEYS[1], unpack(ARGV, 2)) return redis.call('SET', KEYS[2], cjson.encode(reply))";
  const calls = ["SADD", "ZADD 1", "ZINCRBY 1", "HSET f", "HINCRBY f", "INCRBY", "INCRBYFLOAT", "APPEND", "EXPIRE"];
  const odd = ["m".repeat(20_000), "9223372036854775807", "1.5", "nan"];
  const script = (call: string, key: string, word: string): Request =>
    plain("EVAL", source, "2", key, "{a}reply", ...call.split(" "), word);
  const steps = calls.flatMap((call) =>
    odd.flatMap((word): Step[] =>
      [
        plain("SET", "{a}counter", "5"),
        plain("DEL", "{a}new"),
        script(call, "{a}counter", word),
        script(call, "{a}new", word),
      ].map((request) => ({ type: "send", client: "admin", requests: [request] })),
    ),
  );
  const others = ["SET a 1", "DELEX a IFEQ 2", "DELEX a IFEQ 1", "Q.RULE SET a EXACT MAX 5", "Q.RULE DEL a EXACT"];
  others.push("Q.CAS a ~ 3", "GETEX b PERSIST", "Q.LOCK job 1000", "Q.LOCK job 1000 WAIT 3000");
  steps.push({ type: "send", client: "admin", requests: others.map((line) => plain(...line.split(" "))) });
  const parts = [
    plain("HSET", "h", "f", "1"),
    plain("HRANDFIELD", "h"),
    plain("GETRANGE", "b", "0", "1"),
    plain("HSCAN", "h", "0"),
  ];
  steps.push({ type: "send", client: "admin", requests: [{ type: "multi", parts }] });
  return { shards: 1, isForRedis: false, steps };
}

const send = (...lines: readonly string[]): Step[] =>
  lines.map((line) => ({ type: "send", client: "admin", requests: [plain(...line.split(" "))] }));

/** Each operation on the books, with its effect, on one shard and over several. */
function books(): Scenario {
  const totals = (amount: number): string => `ADD c{t} -${amount} ADD u{t} ${amount} ADD u ${amount}`;
  // Reads are logged only together with a write.
  const parts = ["INCR u{t}", "Q.WINDOWS u{t}", "Q.CUSTOMER {t}", "Q.INFO c{t}"].map((line) =>
    plain(...line.split(" ")),
  );
  const steps: Step[] = [
    ...send("Q.RULE SET u MAX 50 EVERY minute KEEP 2", "Q.PERIOD u{t} EVERY 30s", "Q.REVOKE c{t} p0"),
    ...send("Q.GRANT c{t} p0 5", "Q.GRANT c{t} p1 20", `Q.GRANT c{t} p2 9 STARTS ${startMs + 40_000}`),
    ...send(`Q.HOLD job 600000 ${totals(5)}`, `Q.SETTLE job PART ${totals(2)}`, "Q.REVOKE c{t} p1"),
    ...send(`Q.HOLD brief 1000 ${totals(1)}`),
    { type: "sleep", ms: 70_000 },
    ...send(`Q.GROW job ${totals(9)}`, "Q.NEWPERIOD u{t} upgrade", "Q.ERASE {t}", "DEL u"),
    { type: "split", key: "u{t}" },
    ...send(`Q.SETTLE job PART ${totals(7)}`, `Q.SETTLE job ${totals(11)}`, "Q.REVOKE c{t} p1 CHARGEBACK"),
    { type: "merge", key: "u{t}" },
    { type: "sleep", ms: 130_000 },
    { type: "send", client: "admin", requests: [{ type: "list", words: ["Q.BATCH", session, "1", "1"], parts }] },
    ...send("Q.ERASE {t}", "Q.GRANT c{t} p1 20", "FLUSHDB"),
  ];
  return { shards: 4, isForRedis: false, steps };
}

/** Each operation of plans, with shared limits on another shard: a pass that overruns, one that lapses, and refusals. */
function plans(): Scenario {
  const admit = (id: string, forMs: number): string =>
    `Q.ADMIT cart:{t} ID ${id} FOR ${forMs} USE requests 1 ESTIMATE tokens 4 PER key k`;
  const steps: Step[] = [
    ...send(
      `Q.PLANS APPLY ${planFile(20, true)}`,
      admit("long", 600_000),
      admit("brief", 1_000),
      admit("third", 1_000),
    ),
    ...send("Q.REPORT cart:{t} long TOTAL tokens 3 ESTIMATE tokens 6", "Q.GRANT cart:credit:{t} p1 10"),
    ...send("Q.PLAN cart:{t} large", admit("canceled", 1_000), "Q.REPORT cart:{t} canceled CANCEL"),
    { type: "sleep", ms: 70_000 },
    { type: "split", key: "cart:{t}" },
    ...send("Q.REPORT cart:{t} long FINISH TOTAL tokens 40", "Q.REPORT cart:{t} brief FINISH TOTAL tokens 2"),
    ...send("Q.ONCE read Q.LIMITS cart:{t} PER key k"),
    ...send(`Q.PLANS APPLY ${planFile(30, true)}`, "Q.ADMIT cart:{t} USE tokens 31", "Q.PLAN cart:{t} DEFAULT"),
  ];
  return { shards: 4, isForRedis: false, steps };
}

/** An import, the same one again, and commands on what it has brought. */
function imports(): Scenario {
  const load = importedOperations.map((operation): Step => {
    return { type: "send", client: "admin", requests: [plain("Q.IMPORT", "ENTRIES", importedWord(operation))] };
  });
  const steps: Step[] = [
    ...send("Q.RULE SET u MAX 50 EVERY minute KEEP 2"),
    ...load,
    ...load,
    { type: "split", key: "c{t}" },
    ...send("Q.GRANT c{t} p0 9", "Q.SETTLE old{t}", "INCR u{t}", "ZINCRBY z{t} 1 c{t}"),
    { type: "sleep", ms: 70_000 },
    ...send("Q.SETTLE job{t}"),
  ];
  return { shards: 2, isForRedis: false, steps };
}

async function recorded(name: string, scenario: Scenario): Promise<StoredRun> {
  const chunks = new Map<number, ChunkBuilder>();
  const onRecord = (shard: number, position: Lsn, record: Uint8Array): void => {
    chunks.set(shard, chunks.get(shard) ?? new ChunkBuilder());
    chunks.get(shard)?.record(position, record);
  };
  const failed = await runScenario(scenario, { onRecord, hasEnding: false });
  if (failed !== undefined) throw new Error(`${name} fails at step ${failed.steps}`, { cause: failed.failure });
  const logs = [...chunks].map(([shard, chunk]) => [shard, chunk.take()] as const);
  return { name, limits: scenario.limits ?? {}, logs: logs.sort(([left], [right]) => left - right) };
}

/** Adds the hash of the state after each record. This replay also compares the hashes that the node has logged. */
function withHashes(run: StoredRun): StoredRun {
  const chunks = new Map(run.logs.map(([shard]) => [shard, new ChunkBuilder()]));
  replayRun(run, ({ machine, shard, position, record, admission }) => {
    const chunk = chunks.get(shard) as ChunkBuilder;
    invariant(admission === "apply" || !chunk.isEmpty, `${run.name} lacks the first record of shard ${shard}`);
    chunk.record(position, record, { position, hash: machine.stateHash(), version, isConfirmed: true });
  });
  return { ...run, logs: [...chunks].map(([shard, chunk]) => [shard, chunk.take()]) };
}
