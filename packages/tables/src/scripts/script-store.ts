/**
 * The scripts that EVALSHA can run, by the SHA-1 hash of their text. They belong to the state of every shard, so a
 * client that has loaded a script can rely on it after a restart, a failover, a split or a restore.
 */
import { type ByteReader, type ByteWriter, DecodeError, stringOfBytes } from "@quipu/core";
import { readUserName, userNameCodec } from "../common/codec-fields.ts";
import type { HashSum } from "../common/hash.ts";
import type { Database } from "../common/keys.ts";
import type { OutcomeValue } from "../common/outcome.ts";
import { isWithinShare, OwnerUsage } from "../common/owners.ts";
import { makeStoreKey, storeKeyHeadBytes } from "../common/store-key.ts";
import { bytesTie, type EntryKind, KeptEntries } from "../storage/kept-entries.ts";
import type { StateTable } from "../storage/state-table.ts";
import { staysInSource, type TableMerge } from "../storage/table-merge.ts";
import { copyToChild, type SplitChild, type TableSplit } from "../storage/table-split.ts";

/** The longest script in bytes. A longer one would take too long to parse. */
export const scriptBytesMax: number = 256 * 1024;
/** The most scripts in a shard. An application typically has a few dozen. */
const scriptsMax = 10_000;
const allScriptsBytesMax: number = 16 * 1024 * 1024;

/** First byte of its keys in the store. */
const prefix = 0x65; // e

export const hashBytes = 20;

/** A call of a script, by EVAL or a related command. */
export interface ScriptCall {
  readonly database: Database;
  readonly keys: readonly Uint8Array[];
  readonly args: readonly Uint8Array[];
  /** SHA-1 of the text. */
  readonly hash: Uint8Array;
  /** The text of the script, or null if the shard must already have it. A text that comes with a call is not stored. */
  readonly source: Uint8Array | null;
  /** Prefixes of the channels on which the user may publish, which a script need not name. Undefined if on all. */
  readonly writable?: readonly Uint8Array[] | undefined;
}

/** Runs scripts: see script-runner.ts. `read` runs a read-only script at the time `nowMs`. */
export interface ScriptRunner {
  run(call: ScriptCall): OutcomeValue;
  read(call: ScriptCall, bytesMax: number, nowMs: number): OutcomeValue;
  /** The error if the text cannot be compiled or has another hash; otherwise undefined. */
  check(hash: Uint8Array, source: Uint8Array): OutcomeValue | undefined;
  /**
   * Returns roughly the most steps that the script has recently taken on this replica. Undefined if it has not run here
   * recently.
   */
  stepsOf(hash: Uint8Array): number | undefined;
}

export interface Script {
  readonly hash: Uint8Array;
  readonly source: Uint8Array;
  /** The user who loaded the script first. All users can run it. */
  readonly owner: string | undefined;
}

const kind: EntryKind<Script> = {
  storeKey({ hash }) {
    const key = makeStoreKey(prefix, 0, 0, hashBytes);
    key.set(hash, storeKeyHeadBytes);
    return key;
  },
  storeKeyTie: (script) => bytesTie(kind.storeKey(script)),
  encode(writer, { source, owner }) {
    writer.bytesWithLength(source);
    if (owner !== undefined) userNameCodec.write(writer, owner);
  },
};

export class ScriptStore implements StateTable {
  readonly prefix: number = prefix;
  readonly entries: KeptEntries<Script>;
  readonly #ids = new Map<string, number>();
  readonly owned: OwnerUsage = new OwnerUsage();
  #bytes = 0;
  /** The runner of scripts. The machine sets it, because a runner depends on all operations. */
  runner: ScriptRunner | undefined;

  constructor(writer: ByteWriter, sum: HashSum) {
    this.entries = new KeptEntries(kind, writer, sum);
  }

  get size(): number {
    return this.#ids.size;
  }

  get(hash: Uint8Array): Uint8Array | undefined {
    const id = this.#ids.get(scriptName(hash));
    return id === undefined ? undefined : this.entries.item(id).source;
  }

  /** Stores a script. Returns false if there is no room. */
  keep(hash: Uint8Array, source: Uint8Array, owner?: string): boolean {
    const name = scriptName(hash);
    if (this.#ids.has(name)) return true;
    if (this.#ids.size >= scriptsMax || this.#bytes + source.length > allScriptsBytesMax) return false;
    this.#ids.set(name, this.entries.add({ hash: hash.slice(), source: source.slice(), owner }));
    this.#bytes += source.length;
    this.owned.add(owner, 1, source.length);
    return true;
  }

  /** True if the user has not used up its share of the script cache. */
  hasRoomOf(owner: string | undefined): boolean {
    return (
      isWithinShare(this.owned.countOf(owner), this.#ids.size, scriptsMax) &&
      isWithinShare(this.owned.bytesOf(owner), this.#bytes, allScriptsBytesMax)
    );
  }

  /**
   * True if there is room for a script that came with EVAL. Such scripts get only half of the cache: applications that
   * write numbers into the texts of their scripts, instead of arguments, would otherwise leave no room for SCRIPT LOAD.
   */
  get hasRoomForEval(): boolean {
    return this.#ids.size < scriptsMax / 2 && this.#bytes < allScriptsBytesMax / 2;
  }

  forgetAll(): void {
    for (const id of this.#ids.values()) {
      const { owner, source } = this.entries.item(id);
      this.owned.add(owner, -1, -source.length);
      this.entries.remove(id);
    }
    this.#ids.clear();
    this.#bytes = 0;
  }

  /** Every shard knows every script. */
  split(child: SplitChild): TableSplit {
    return copyToChild(this.entries, child);
  }

  /** The target has them already, because scripts are loaded on every shard. */
  merge(): TableMerge {
    return staysInSource;
  }

  load(_: number, storeKey: Uint8Array, reader: ByteReader): void {
    const hash = storeKey.subarray(storeKeyHeadBytes);
    const source = reader.bytes();
    const owner = reader.remaining > 0 ? readUserName(reader) : undefined;
    if (hash.length !== hashBytes) throw new DecodeError("not the key of a script");
    if (this.#ids.has(scriptName(hash))) throw new DecodeError("key twice");
    if (!this.keep(hash, source, owner)) throw new DecodeError("more scripts than the limit");
  }
}

/** The hash as the key of a map. Much quicker than {@link hashText}. */
export function scriptName(hash: Uint8Array): string {
  const slot = hash[0] ?? 0;
  const name = recentNames[slot] as string;
  let at = 0;
  while (at < name.length && name.charCodeAt(at) === hash[at]) at++;
  return at === hash.length && at === name.length ? name : (recentNames[slot] = stringOfBytes(hash));
}

/** By first byte. Each call looks its script up several times, and a map finds a string faster that it has seen before. */
const recentNames: string[] = Array.from({ length: 256 }, () => "");

/** Formats a hash in hexadecimal digits, as clients send it. */
export function hashText(hash: Uint8Array): string {
  let text = "";
  for (const byte of hash) text += (byte >>> 4).toString(16) + (byte & 15).toString(16);
  return text;
}
