/** The operations that load and run scripts. `scripts/` has the runner. */
import { codec, type Codec, DecodeError, invariant } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import {
  allDatabases,
  bytesList,
  bytesOrNull,
  databaseCodec,
  keyFields,
  listOf,
  readUserName,
  userNameCodec,
} from "@quipu/tables/common/codec-fields";
import { outcomeCodec } from "@quipu/tables/common/codec-outcome";
import {
  array,
  bytes,
  failure,
  integer,
  nil,
  ok,
  one,
  type OutcomeValue,
  unmet,
  zero,
} from "@quipu/tables/common/outcome";
import { type Publication, publicationFields } from "@quipu/tables/common/publication";
import { compareBytes } from "@quipu/tables/common/store-key";
import { hashBytes, type ScriptCall, type ScriptRunner } from "@quipu/tables/scripts/script-store";
import type { State } from "@quipu/tables/state";
import { changeCodec, type EntryChange, type ReservedRoom, roomCodec } from "@quipu/tables/transactions/branch";
import { refusalOfRemoval } from "../access/hold-refusal.ts";
import { encodeImage, entrySteps, imageOf, writeBack } from "../access/key-image.ts";
import { exemptionsOfRename } from "../users/shares.ts";
import { allKeys, define, keysFields, oneKey, type OperationOf } from "./kind.ts";

export const callFields: codec.Fields<ScriptCall> = {
  ...keysFields,
  hash: codec.checked(codec.bytes, ({ length }) => length !== hashBytes && "not the hash of a script"),
  source: bytesOrNull,
  args: bytesList,
  writable: codec.optional(bytesList),
};

/** EVAL, EVALSHA: bytes, the reply of the script in the notation of RESP2 | error. */
const runScript = define("runScript", callFields).writes({
  opcode: 60,
  stepsMax: Infinity,
  on: "anything",
  keys: allKeys,
  // Each command of the script is checked.
  growsOnly: () => true,
  apply(state, operation) {
    const outcome = runnerOf(state).run(operation);
    // A script that replies with an error has no effects but those of the commands that it has called.
    return outcome.type === "bytes" && outcome.value[0] === minus ? unmet(outcome) : outcome;
  },
});

const minus = 0x2d;

export function runnerOf({ scripts: { runner } }: State): ScriptRunner {
  invariant(runner !== undefined, "no machine has set how scripts run");
  return runner;
}

/** EVAL_RO, EVALSHA_RO: as EVAL, but the script only reads, so nothing is written to the log. */
const readScript = define("readScript", callFields).reads({
  opcode: 85,
  stepsMax: Infinity,
  on: "anything",
  keys: allKeys,
  evaluate: (state, operation, bytesMax, nowMs) => runnerOf(state).read(operation, bytesMax, nowMs()),
});

export type ScriptOperation = OperationOf<typeof runScript | typeof readScript>;

/** True if the keys of a script are in several slots. */
export function spansSlots({ keys }: Pick<ScriptCall, "keys">): boolean {
  if (keys.length < 2) return false;
  const slot = keySlot(keys[0] as Uint8Array);
  return keys.some((key) => keySlot(key) !== slot);
}

/** One key of a script whose keys are in several slots: see key-image.ts. Only coordinators send it. */
const checkFields = {
  ...keyFields,
  /** The hash of the script, if the coordinator needs its text. */
  script: bytesOrNull,
  /** The image on which the script ran; null if it has not run yet. */
  expected: bytesOrNull,
  /** The script's reply. It becomes an outcome of the transaction, so that any node can store it. */
  outcome: outcomeCodec,
};

/** Returns the outcome for a key that does not have the expected image, otherwise undefined. */
function mismatchOf(state: State, check: codec.ValueOf<typeof checkFields>): OutcomeValue | undefined {
  const image = encodeImage(imageOf(state, check));
  if (check.expected !== null && compareBytes(image, check.expected) === 0) return undefined;
  if (check.expected !== null && state.failpoint === "stale-image-accepted") return undefined;
  const source = check.script === null ? undefined : state.scripts.get(check.script);
  return array([
    integer(state.clockMs),
    bytes(image),
    integer(state.context.exhausted),
    source === undefined ? nil : bytes(source),
    integer(state.scriptClock.lastUs([check.key], state.logTimeMs)),
    integer(state.context.doubtedMs),
  ]);
}

/**
 * For EVAL_RO: array [outcome] if the key has the expected image, otherwise [clock in ms, image, exhausted resources,
 * text, last time of a script in µs, time in doubt].
 */
const compareImage = define("compareImage", checkFields).reads({
  opcode: 87,
  stepsMax: Infinity,
  on: "anything",
  keys: oneKey,
  evaluate: (state, check) => mismatchOf(state, check) ?? array([check.outcome]),
});

export interface ImageChanges {
  readonly entries: readonly EntryChange[];
  readonly room: ReservedRoom;
}

export const noChanges: ImageChanges = { entries: [], room: { keys: 0, bytes: 0 } };

/** For EVAL: as {@link compareImage}, but a key with the expected image gets the changes | error OVERLOADED. */
const swapImage = define("swapImage", {
  ...checkFields,
  entries: listOf(changeCodec),
  room: roomCodec,
  /** The messages of the script, if this is its first key. */
  publications: listOf(codec.struct<Publication>(publicationFields)),
  /** The last time that this script or an earlier one on its keys got, in µs; 0 if that was long ago. */
  timeUs: codec.varint,
}).writes({
  opcode: 63,
  stepsMax: Infinity,
  on: "anything",
  keys: oneKey,
  growsOnly: () => true,
  apply(state, swap) {
    const mismatch = mismatchOf(state, swap);
    const outcome = mismatch ?? array([swap.outcome]);
    if (!state.context.takesOutcome(outcome)) return failure("VALUE_TOO_LARGE");
    if (mismatch !== undefined) return mismatch;
    // The sandbox has checked this too. But a mistake of one coordinator must not stop every replica.
    const isRemoved = swap.entries.some(({ database, wasRemoved }) => wasRemoved && database === swap.database);
    const held = isRemoved ? refusalOfRemoval(state.counters, state.counters.find(swap.database, swap.key)) : undefined;
    if (held !== undefined) return held;
    // For a user at its limits, the sandbox lets a key grow only by RENAME, and does not know if this shard is nearly full.
    const hasRoom = (): boolean => state.hasRoomForKeys(swap.room.keys) && state.hasRoomFor(swap.room.bytes);
    if (!state.context.exempt(exemptionsOfRename(state, swap.key), hasRoom)) return failure("OVERLOADED");
    state.budget.spend(swap.entries.length * entrySteps);
    writeBack(state, swap.entries);
    for (const each of swap.publications) state.context.publications.push({ ...each, index: state.index });
    state.scriptClock.advance([swap.key], swap.timeUs);
    return outcome;
  },
});

export interface LoadScript {
  readonly type: "loadScript";
  readonly database: null;
  /**
   * The script to load, or null for SCRIPT FLUSH. `isFromEval` is set if a client sent it with EVAL; the cache has less
   * room for such scripts.
   */
  readonly script: { readonly hash: Uint8Array; readonly source: Uint8Array; readonly isFromEval?: true } | null;
  /** The user against whose share of the cache the script counts. */
  readonly owner?: string;
}

const fromEval = 1;
const owned = 2;

const loadScriptCodec: Codec<LoadScript> = {
  bytesMin: 2,
  write(writer, { script, owner }) {
    allDatabases.write(writer, null);
    codec.flag.write(writer, script !== null);
    if (script === null) return;
    writer.bytesWithLength(script.hash);
    writer.bytesWithLength(script.source);
    writer.u8((script.isFromEval === true ? fromEval : 0) | (owner === undefined ? 0 : owned));
    if (owner !== undefined) userNameCodec.write(writer, owner);
  },
  read(reader) {
    allDatabases.read(reader);
    if (!codec.flag.read(reader)) return { type: "loadScript", database: null, script: null };
    const script = { hash: reader.bytes(), source: reader.bytes() };
    const flags = reader.u8();
    if (flags > (fromEval | owned)) throw new DecodeError(`flags of a script: ${flags}`);
    return {
      type: "loadScript",
      database: null,
      script: (flags & fromEval) === 0 ? script : { ...script, isFromEval: true },
      ...((flags & owned) === 0 ? {} : { owner: readUserName(reader) }),
    };
  },
};

/**
 * SCRIPT LOAD: ok | bytes, an error in the notation of RESP2 | error OVERLOADED. SCRIPT FLUSH (`script` null): ok. It
 * goes to every shard, because a script can be called for any key.
 */
const loadScript = define("loadScript", loadScriptCodec).writes({
  opcode: 61,
  stepsMax: Infinity,
  keys: null,
  apply(state, { script, owner }) {
    const { scripts } = state;
    if (script === null) {
      scripts.forgetAll();
      return ok;
    }
    const isAtLimit = state.context.isExhausted("scripts") || (owner !== undefined && !scripts.hasRoomOf(owner));
    if (isAtLimit || (script.isFromEval === true && !scripts.hasRoomForEval)) {
      return scripts.get(script.hash) === undefined ? failure("OVERLOADED") : ok;
    }
    const problem = runnerOf(state).check(script.hash, script.source);
    if (problem !== undefined) return problem;
    return scripts.keep(script.hash, script.source, owner) ? ok : failure("OVERLOADED");
  },
});

/** SCRIPT EXISTS: array with 1 for each script that the shard knows, otherwise 0. */
const knownScripts = define("knownScripts", {
  database: databaseCodec,
  /** SHA-1 hashes. */
  hashes: bytesList,
}).reads({
  opcode: 86,
  keys: null,
  evaluate: ({ scripts }, { hashes }) => array(hashes.map((hash) => (scripts.get(hash) === undefined ? zero : one))),
});

export const scriptKinds = [runScript, readScript, compareImage, swapImage, loadScript, knownScripts];
