/** Reads counters, strings, fields and members from Quipu, many at a time. */
import { ignoring, namedResult, type PlansFile } from "@quipu/core";
import { decodeUtf8, encodeUtf8, prefixPattern, ReplyError, replyText, type ReplyValue } from "@quipu/protocol";
import { prefixOfCustomer } from "@quipu/state";
import { type Address, itemsOf, Pipeline, refusal } from "quipudb-client/pipeline";
import { type Entry, type EntryName, integerOf, isEqual, shownText } from "./entry.ts";
import {
  addEntries,
  askAll,
  type Collection,
  type CollectionSource,
  isCollectionType,
  readEntries,
  readCollections,
  type Words,
} from "./collections.ts";

const keysPerPage = 1000;
/** The maximum number of keys scanned for one page, reached if few keys have the prefix. */
const searchedKeysMax = 10_000;
/** The most members of a sorted set that are read at one moment. Other clients wait some milliseconds for that. */
const membersPerPageMax = 20_000;

/**
 * An entry with the bounds of its key's own rule. "NONE" means no bound, although the
 * prefix has one. "RULE" means the bound of a plan, which the value is beyond.
 */
export interface BoundedEntry extends Entry {
  readonly min: string | null;
  readonly max: string | null;
  /** The grants, in the order in which they are spent. Undefined if there are none. */
  readonly grants?: readonly GrantRecord[];
}

export interface GrantRecord {
  readonly id: Uint8Array;
  readonly amount: number;
  /** Includes what is held, because a file has no holds. */
  readonly left: number;
  /** Undefined once it has started. Until then, `left` is no part of the counter's value. */
  readonly startsAtMs?: number | undefined;
  /** Undefined if it never ends. */
  readonly expiresAtMs?: number | undefined;
}

/** The period of a customer. `properties` are words of `Q.PERIOD customer`. */
export interface PeriodRecord {
  readonly customer: Uint8Array;
  readonly properties: string;
}

/** The plans of a prefix, as `Q.PLANS APPLY` takes them. */
export interface PlansRecord {
  readonly plans: PlansFile & { readonly prefix: string };
}

/** The plan that a customer, such as `api:{acme}`, was given. */
export interface CustomerPlanRecord {
  readonly customer: Uint8Array;
  readonly plan: string;
}

/** The rule for one key. `properties` are words of `Q.RULE SET key EXACT`. */
export interface KeyRuleRecord {
  readonly key: Uint8Array;
  readonly properties: string;
}

export class QuipuReader {
  /** The sorted sets that changed between two of their pages, so that members may be missing or repeated. */
  readonly changedSets: string[] = [];
  readonly #link: Pipeline;
  readonly #collections: CollectionSource;
  #planPrefixes: Promise<readonly string[]> | undefined;

  private constructor(link: Pipeline) {
    this.#link = link;
    // Nothing is skipped, because a value read from Quipu is never too long for Quipu.
    const skip = (): void => undefined;
    this.#collections = {
      link,
      expiryCommand: "PEXPIRETIME",
      nowMs: async () => 0,
      expiryToleranceMs: 0,
      skip,
      readLargeSortedSet: (key) => this.#readLargeSortedSet(key),
    };
  }

  /** Connects to `address`: see {@link Pipeline.open}. */
  static async open(address: Address | string): Promise<QuipuReader> {
    return new QuipuReader(await Pipeline.open(address));
  }

  async keyCount(): Promise<number> {
    return Number(await this.#link.run("DBSIZE"));
  }

  /** True if the database has a key that begins with `prefix`. */
  async hasKeys(prefix: string): Promise<boolean> {
    // A user with rights for only some prefixes may not count keys, and has to scan.
    const count = await this.keyCount().catch(ignoring("NOT_PERMITTED"));
    if (count === 0) return false;
    for await (const page of this.pages(prefix)) if (page.length > 0) return true;
    return false;
  }

  /** Returns the prefix and the properties of each rule whose prefix begins with `prefix`. */
  async rules(prefix: string): Promise<readonly (readonly [prefix: string, properties: string])[]> {
    const rules = itemsOf(await this.#link.run("Q.RULE", "LIST", prefix));
    return rules.map((rule) => {
      const [name, properties] = itemsOf(rule).map((text) => replyText(text) ?? "");
      return [name ?? "", properties ?? ""];
    });
  }

  /**
   * Reads all entries whose key begins with `prefix`. The values of a page are from one moment, except for those of
   * different collections. An entry that exists the whole time appears exactly once, except in {@link changedSets}.
   */
  async *pages(prefix: string): AsyncGenerator<readonly BoundedEntry[], void, undefined> {
    for await (const keys of this.#scan(["SCAN"], prefix)) {
      const { entries, others } = await this.#describe(keys);
      yield entries;
      const collections = (await this.collectionsOf(others)).filter((each) => each !== undefined);
      for await (const fields of this.entriesOf(collections)) {
        yield fields.map((entry) => ({ ...entry, min: null, max: null }));
      }
    }
  }

  /** Reads all fields and members of some collections. A key that has another type has none. */
  entriesOf(collections: readonly Collection[]): AsyncIterable<readonly Entry[]> {
    return readCollections(this.#collections, collections);
  }

  /** Reads by ascending score. Each page begins at the last score, behind the members that were read with it. */
  async *#readLargeSortedSet(key: Uint8Array): AsyncGenerator<readonly Entry[], void, undefined> {
    const ask = (...commands: readonly Words[]): Promise<readonly ReplyValue[]> => askAll(this.#link, commands);
    let score = encodeUtf8("-inf");
    let skipped = 0;
    let count = membersPerPageMax;
    let pages = 0;
    const [watching] = await ask(["WATCH", key]);
    for (let isLast = false; !isLast;) {
      const range = ["ZRANGEBYSCORE", key, score, "inf", "WITHSCORES", "LIMIT", `${skipped}`, `${count}`];
      const [page = null, expiry = null] = await ask(range, ["PEXPIRETIME", key]);
      if (expiry instanceof ReplyError) throw refusal("Quipu", "a read", expiry);
      if (page instanceof ReplyError && page.code !== "WRONGTYPE") {
        // Long members or scores may be too much for one reply.
        count >>= 1;
        if (count === 0) throw refusal("Quipu", "a read", page);
        continue;
      }
      const entries: Entry[] = [];
      const expiresAtMs = expiry === -1 ? null : Number(expiry);
      if (expiry !== -2) addEntries(this.#collections, entries, { key, type: "zset", expiresAtMs }, itemsOf(page));
      for (const { value } of entries) [score, skipped] = [value, isEqual(value, score) ? skipped + 1 : 1];
      isLast = entries.length < count;
      pages++;
      yield entries;
    }
    const [, unchanged] = await (pages > 1 ? ask(["MULTI"], ["EXEC"]) : ask(["UNWATCH"]));
    if (pages > 1 && (watching instanceof ReplyError || !Array.isArray(unchanged)))
      this.changedSets.push(shownText(key));
  }

  /** Reads the rules of the single keys that begin with `prefix`, whether they exist or not. */
  async *keyRules(prefix: string): AsyncGenerator<readonly KeyRuleRecord[], void, undefined> {
    for await (const keys of this.#scan(["Q.RULE", "SCAN"], prefix)) {
      const replies = await this.#ask(keys, [["Q.RULE", "GET"]]);
      yield keys.flatMap((key, index) => {
        const properties = replyText(replies[1 + index] ?? null);
        return properties === undefined ? [] : [{ key, properties }];
      });
    }
  }

  /** Reads the periods of the customers whose name begins with `prefix`, whether they have keys or not. */
  async *periods(prefix: string): AsyncGenerator<readonly PeriodRecord[], void, undefined> {
    for await (const names of this.#scan(["Q.RULE", "SCAN"], prefix, ["PERIODS"])) {
      const [, ...replies] = await this.#ask(names, [["Q.RULE", "SHOW"]]);
      const periods = names.map(async (customer, index) => {
        const lines = itemsOf(replies[index]).map((line) => namedResult("ruleLine", itemsOf(line)));
        // The rules show a period only if the name itself, taken as a key, has windows. Q.CUSTOMER reads all its keys.
        const period =
          lines.find(({ property = null }) => replyText(property) === "PERIOD")?.value ??
          namedResult("customer", itemsOf((await this.#ask([customer], [["Q.CUSTOMER"]]))[1])).period;
        const text = replyText(period ?? null);
        return text === undefined ? [] : { customer, properties: `EVERY ${text}` };
      });
      yield (await Promise.all(periods)).flat();
    }
  }

  /** Returns the plans whose prefix begins with `prefix`. */
  async plans(prefix: string): Promise<readonly PlansRecord[]> {
    const prefixes = (await this.#prefixesWithPlans()).filter((each) => each.startsWith(prefix));
    const texts = (await this.#run(prefixes.map((each) => ["Q.PLANS", "GET", each]))).flatMap(
      (reply) => replyText(reply) ?? [],
    );
    return texts.map((text) => ({ plans: JSON.parse(text) as PlansRecord["plans"] }));
  }

  /** Reads the plans of the customers whose name begins with `prefix`, whether they have keys or not. */
  async *customerPlans(prefix: string): AsyncGenerator<readonly CustomerPlanRecord[], void, undefined> {
    const prefixes = await this.#prefixesWithPlans();
    if (prefixes.length === 0) return;
    for await (const found of this.#scan(["Q.RULE", "SCAN"], prefix, ["PLANS"])) {
      // A customer may have got a plan while the plans of its prefix were being deleted.
      const names = found.filter((name) => prefixes.includes(decodeUtf8(prefixOfCustomer(name))));
      const replies = await this.#run(names.map((name) => ["Q.LIMITS", name]));
      yield names.flatMap((customer, index) => {
        const { plan = null, isOwnPlan } = namedResult("limits", itemsOf(replies[index]));
        return isOwnPlan === 1 ? { customer, plan: replyText(plan) ?? "" } : [];
      });
    }
  }

  #prefixesWithPlans(): Promise<readonly string[]> {
    return (this.#planPrefixes ??= askAll(this.#link, [["Q.PLANS", "LIST"]]).then(([reply = null]) => {
      // Version 1.0 has no plans.
      if (reply instanceof ReplyError && !reply.text.includes("unknown command"))
        throw refusal("Quipu", "a read", reply);
      return itemsOf(reply).flatMap((prefix) => replyText(prefix) ?? []);
    }));
  }

  async *#scan(
    command: readonly string[],
    prefix: string,
    flags: readonly string[] = [],
  ): AsyncGenerator<readonly Uint8Array[], void, undefined> {
    let cursor = "0";
    let count = keysPerPage;
    do {
      const pattern = prefix === "" ? [] : ["MATCH", prefixPattern(prefix)];
      const [next = null, keys = null] = itemsOf(
        await this.#link.run(...command, cursor, ...pattern, "COUNT", String(count), ...flags),
      );
      const found = itemsOf(keys).filter((key) => key instanceof Uint8Array);
      if (found.length > 0) yield found;
      count = found.length < keysPerPage / 2 ? Math.min(searchedKeysMax, count * 2) : keysPerPage;
      cursor = replyText(next) ?? "0";
    } while (cursor !== "0");
  }

  /**
   * Reads the current entries; undefined for those that do not exist. The values of keys (not fields) are from one
   * moment.
   */
  read(names: readonly EntryName[]): Promise<readonly (Entry | undefined)[]> {
    return readEntries(this.#collections, names, (keys) => this.#readKeys(keys));
  }

  /** Returns, for each key, the collection that it is, if any. */
  async collectionsOf(keys: readonly Uint8Array[]): Promise<readonly (Collection | undefined)[]> {
    if (keys.length === 0) return [];
    const replies = await this.#run(keys.map((key) => ["TYPE", key]));
    return replies.map((reply, index) => {
      const type = replyText(reply);
      return isCollectionType(type) ? { key: keys[index] as Uint8Array, type } : undefined;
    });
  }

  /** Returns those of the counters that have open holds. */
  async withHolds(keys: readonly Uint8Array[]): Promise<readonly Uint8Array[]> {
    const replies = await this.#run(keys.map((key) => ["Q.HOLDS", "KEY", key, "COUNT", "1"]));
    return keys.filter((_, index) => itemsOf(replies[index]).length > 0);
  }

  async #readKeys(keys: readonly Uint8Array[]): Promise<readonly (Entry | undefined)[]> {
    const replies = await this.#ask(keys, [["PEXPIRETIME"]]);
    return keys.map((key, index) => entryOf(key, replies, index));
  }

  close(): void {
    this.#link.close();
  }

  /** Returns the counters and strings among the keys as entries, and the keys of other types. */
  async #describe(
    keys: readonly Uint8Array[],
  ): Promise<{ readonly entries: readonly BoundedEntry[]; readonly others: readonly Uint8Array[] }> {
    const replies = await this.#ask(keys, [["PEXPIRETIME"], ["Q.RULE", "SHOW"]]);
    const others: Uint8Array[] = [];
    const planPrefixes = (await this.#prefixesWithPlans()).map(encodeUtf8);
    const entries = keys.flatMap((key, index) => {
      const entry = entryOf(key, replies, index);
      const lines = itemsOf(replies[1 + keys.length + index] ?? null).map(itemsOf);
      const own = (property: string): string | null => {
        // A property without a prefix belongs to the key's own rule.
        const line = lines.find(([name = null, , prefix]) => replyText(name) === property && prefix === null);
        if (line !== undefined) return replyText(line[1] ?? null) ?? null;
        if (entry === undefined || !planPrefixes.some((prefix) => isEqual(key.subarray(0, prefix.length), prefix)))
          return null;
        // Debt takes credit below 0, and usage goes beyond a limit. An import must lift that bound for a moment.
        const [, bound] = lines.find(([name = null]) => replyText(name) === property) ?? [];
        const [value, limit] = [integerOf(entry.value), bound instanceof Uint8Array ? integerOf(bound) : undefined];
        if (value === undefined || limit === undefined) return null;
        return (property === "MIN" ? value < limit : value > limit) ? "RULE" : null;
      };
      if (entry === undefined && replies[1 + index] !== -2) others.push(key);
      return entry === undefined ? [] : [{ ...entry, min: own("MIN"), max: own("MAX") }];
    });
    return { entries: await this.#withGrants(entries), others };
  }

  /** Adds the grants to the counters that have some, with the value of the same moment. */
  async #withGrants(entries: readonly BoundedEntry[]): Promise<readonly BoundedEntry[]> {
    const counters = entries.filter(({ value }) => integerOf(value) !== undefined);
    const [, ...replies] = await this.#ask(
      counters.map(({ key }) => key),
      [["Q.INFO"]],
    );
    const infos = new Map(counters.map((entry, index) => [entry, itemsOf(replies[index] ?? null)]));
    return entries.map((entry) => {
      const info = namedResult(
        "info",
        (infos.get(entry) ?? []).filter((_, index) => index % 2 === 1),
      );
      const listed = itemsOf(info.grants ?? null).map((grant) => namedResult("listedGrant", itemsOf(grant)));
      if (listed.length === 0) return entry;
      let value = BigInt(info.value as number | bigint);
      const grants: GrantRecord[] = [];
      for (const { id, state = null, amount, left, held, startsAtMs, expiresAtMs } of listed) {
        // Such a grant is in the value only for its holds, and goes with them.
        if (replyText(state) === "expired" || replyText(state) === "revoked") value -= BigInt(held as number);
        else {
          const times = { startsAtMs: timeOf(startsAtMs), expiresAtMs: timeOf(expiresAtMs) };
          grants.push({ id: id as Uint8Array, amount: Number(amount), left: Number(left) + Number(held), ...times });
        }
      }
      return { ...entry, value: encodeUtf8(`${value}`), ...(grants.length === 0 ? {} : { grants }) };
    });
  }

  /** Sends MGET, and each of `commands` for every key. Returns the replies in that order. */
  async #ask(keys: readonly Uint8Array[], commands: readonly (readonly string[])[]): Promise<readonly ReplyValue[]> {
    if (keys.length === 0) return [];
    return await this.#run([["MGET", ...keys], ...commands.flatMap((words) => keys.map((key) => [...words, key]))]);
  }

  /** Sends the commands together. Throws if one of them is refused. */
  async #run(commands: readonly Words[]): Promise<readonly ReplyValue[]> {
    const replies = await askAll(this.#link, commands);
    const error = replies.find((reply) => reply instanceof ReplyError);
    if (error instanceof ReplyError) throw refusal("Quipu", "a read", error);
    return replies;
  }
}

/**
 * Builds the entry of one key. The first reply has the values, and the following ones the expiries: -1 for none, -2 for
 * a key that is gone.
 */
function entryOf(key: Uint8Array, replies: readonly ReplyValue[], index: number): Entry | undefined {
  const value = itemsOf(replies[0] ?? null)[index];
  const expiry = replies[1 + index];
  if (!(value instanceof Uint8Array) || typeof expiry !== "number" || expiry === -2) return undefined;
  return { key, value, expiresAtMs: expiry === -1 ? null : expiry };
}

function timeOf(reply: ReplyValue | undefined): number | undefined {
  return typeof reply === "number" ? reply : undefined;
}
