/** Reads counters, strings and fields of hashes from Quipu, many at a time. */
import { QuipuError } from "@quipu/core";
import { appendCommand, prefixPattern, ReplyError, replyText, type ReplyValue } from "@quipu/protocol";
import { openFirst, refusal, type RespLink } from "../links/resp-link.ts";
import type { Entry, EntryName } from "./entry.ts";
import { type HashSource, readEntries, readHashes } from "./hash-fields.ts";

const keysPerPage = 1000;
/** So many keys are searched for a page if few of them have the prefix. */
const searchedKeysMax = 10_000;

/** A counter with its exceptions from the rules, which `Q.BOUND` sets. "NONE": no bound, although the rule has one. */
export interface BoundedEntry extends Entry {
  readonly min: string | null;
  readonly max: string | null;
}

export class QuipuReader {
  readonly #link: RespLink;
  readonly #hashes: HashSource;

  private constructor(link: RespLink) {
    this.#link = link;
    // What Quipu stores is never too long for it.
    const skip = (): void => undefined;
    this.#hashes = { link, expiryCommand: "PEXPIRETIME", nowMs: async () => 0, expiryToleranceMs: 0, skip };
  }

  /** `address`: see {@link openFirst}. */
  static async open(address: string): Promise<QuipuReader> {
    return new QuipuReader(await openFirst(address));
  }

  async keyCount(): Promise<number> {
    return Number(await this.#link.run("DBSIZE"));
  }

  /** True if the database has a key that begins with this. */
  async hasKeys(prefix: string): Promise<boolean> {
    // A user with rights for some prefixes may not count keys, and has to search.
    const count = await this.keyCount().catch((error: unknown) => {
      if (!(error instanceof QuipuError) || error.code !== "NOT_PERMITTED") throw error;
    });
    if (count === 0) return false;
    for await (const page of this.pages(prefix)) if (page.length > 0) return true;
    return false;
  }

  /** [prefix, properties] of each rule whose prefix begins with this. */
  async rules(prefix: string): Promise<readonly (readonly [prefix: string, properties: string])[]> {
    const rules = listOf(await this.#link.run("Q.RULE", "LIST", prefix));
    return rules.map((rule) => {
      const [name, properties] = listOf(rule).map((text) => replyText(text) ?? "");
      return [name ?? "", properties ?? ""];
    });
  }

  /**
   * All entries whose key begins with this. The values of a page are from one moment, except for those of several hashes. An entry that exists the whole time comes exactly once.
   */
  async *pages(prefix: string): AsyncGenerator<readonly BoundedEntry[], void, undefined> {
    let cursor = "0";
    let count = keysPerPage;
    do {
      const pattern = prefix === "" ? [] : ["MATCH", prefixPattern(prefix)];
      const [next = null, keys = null] = listOf(
        await this.#link.run("SCAN", cursor, ...pattern, "COUNT", String(count)),
      );
      const found = listOf(keys).filter((key) => key instanceof Uint8Array);
      if (found.length > 0) {
        const { entries, hashes } = await this.#describe(found);
        yield entries;
        for await (const fields of readHashes(this.#hashes, hashes)) {
          yield fields.map((entry) => ({ ...entry, min: null, max: null }));
        }
      }
      count = found.length < keysPerPage / 2 ? Math.min(searchedKeysMax, count * 2) : keysPerPage;
      cursor = replyText(next) ?? "0";
    } while (cursor !== "0");
  }

  /** The present entries; undefined for those that do not exist. The values of keys are from one moment. */
  read(names: readonly EntryName[]): Promise<readonly (Entry | undefined)[]> {
    return readEntries(this.#hashes, names, (keys) => this.#readKeys(keys));
  }

  /** Which of the keys are hashes. */
  async areHashes(keys: readonly Uint8Array[]): Promise<readonly boolean[]> {
    if (keys.length === 0) return [];
    const replies = await this.#link.ask(keys.length, (out) => {
      for (const key of keys) appendCommand(out, ["TYPE", key]);
    });
    return replies.map((reply) => replyText(reply) === "hash");
  }

  async #readKeys(keys: readonly Uint8Array[]): Promise<readonly (Entry | undefined)[]> {
    const replies = await this.#ask(keys, [["PEXPIRETIME"]]);
    return keys.map((key, index) => entryOf(key, replies, index));
  }

  close(): void {
    this.#link.close();
  }

  /** The counters and strings among the keys, and the keys of the hashes. */
  async #describe(
    keys: readonly Uint8Array[],
  ): Promise<{ readonly entries: readonly BoundedEntry[]; readonly hashes: readonly Uint8Array[] }> {
    const replies = await this.#ask(keys, [["PEXPIRETIME"], ["Q.RULE", "SHOW"]]);
    const hashes: Uint8Array[] = [];
    const entries = keys.flatMap((key, index) => {
      const entry = entryOf(key, replies, index);
      const lines = listOf(replies[1 + keys.length + index] ?? null).map(listOf);
      const own = (property: string): string | null => {
        // Without a prefix: an exception of this counter.
        const line = lines.find(([name = null, , prefix]) => replyText(name) === property && prefix === null);
        return replyText(line?.[1] ?? null) ?? null;
      };
      if (entry === undefined && replies[1 + index] !== -2) hashes.push(key);
      return entry === undefined ? [] : [{ ...entry, min: own("MIN"), max: own("MAX") }];
    });
    return { entries, hashes };
  }

  /** The reply to MGET, and then those to each command for all keys. */
  async #ask(keys: readonly Uint8Array[], commands: readonly (readonly string[])[]): Promise<readonly ReplyValue[]> {
    if (keys.length === 0) return [];
    const replies = await this.#link.ask(1 + keys.length * commands.length, (out) => {
      appendCommand(out, ["MGET", ...keys]);
      for (const words of commands) for (const key of keys) appendCommand(out, [...words, key]);
    });
    const error = replies.find((reply) => reply instanceof ReplyError);
    if (error instanceof ReplyError) throw refusal("Quipu", "a read", error);
    return replies;
  }
}

/** The first reply has the values, and the following ones the expiries: -1 for none, -2 for a key that is gone. */
function entryOf(key: Uint8Array, replies: readonly ReplyValue[], index: number): Entry | undefined {
  const value = listOf(replies[0] ?? null)[index];
  const expiry = replies[1 + index];
  if (!(value instanceof Uint8Array) || typeof expiry !== "number" || expiry === -2) return undefined;
  return { key, value, expiresAtMs: expiry === -1 ? null : expiry };
}

function listOf(reply: ReplyValue): readonly ReplyValue[] {
  return Array.isArray(reply) ? (reply as readonly ReplyValue[]) : [];
}
