/**
 * Remembers the latest refusals of each customer on this node, so that support can tell a customer what happened. Refusals
 * come in floods, so this makes no strings, and reuses its objects.
 */
import { randomInt } from "node:crypto";
import { type Attribute, planLimits } from "@quipu/state";

/** Each customer has its own room, so that one who floods the node pushes out nobody else's refusals. */
export const refusalsPerCustomerMax = 10;
/** If each has all its refusals, they take about 25 MB. */
export const refusedCustomersMax = 4_000;
/** Enough for the longest attribute. Further ones that don't fit are left out. */
const attributeBytesMax = 256;
const keyBytesMax = planLimits.prefixBytesMax + planLimits.valueBytesMax + "{}".length;

interface Refused {
  readonly type: "admit" | "report";
  readonly database: number;
  readonly key: Uint8Array;
  readonly attributes: readonly Attribute[];
}

/** Refusals that differ only in their time. */
export interface RecentRefusal {
  readonly command: Refused["type"];
  readonly plan: string;
  readonly verdict: string;
  readonly limits: readonly string[];
  readonly attributes: readonly (readonly [name: string, value: string])[];
  readonly firstAtMs: number;
  readonly lastAtMs: number;
  readonly count: number;
}

/** Unknown to clients, so that none can choose a name with the hash of another customer. */
const seed = randomInt(2 ** 30);

/** Byte strings, each after its length, with a hash of them all. */
class Words {
  readonly bytes: Uint8Array;
  length = 0;
  hash = 0;

  constructor(bytesMax: number) {
    this.bytes = new Uint8Array(bytesMax);
  }

  clear(salt: number): void {
    this.length = 0;
    this.hash = seed ^ salt;
  }

  add(word: Uint8Array): void {
    const { bytes } = this;
    let { length, hash } = this;
    bytes[length++] = word.length;
    for (let at = 0; at < word.length; at++) {
      const byte = (bytes[length++] = word[at] as number);
      hash = Math.imul(hash ^ byte, 0x100_0193); // FNV-1a
    }
    this.length = length;
    // A small integer is the fastest key of a map.
    this.hash = (hash ^ (hash >>> 15)) & 0x3fff_ffff;
  }

  equals({ bytes, length, hash }: Words): boolean {
    if (hash !== this.hash || length !== this.length) return false;
    for (let at = 0; at < length; at++) if (bytes[at] !== this.bytes[at]) return false;
    return true;
  }

  pairs(): RecentRefusal["attributes"] {
    const texts: string[] = [];
    for (let at = 0; at < this.length;) {
      const end = at + 1 + (this.bytes[at] as number);
      texts.push(Buffer.from(this.bytes.subarray(at + 1, end)).toString());
      at = end;
    }
    return texts.flatMap((name, at) => (at % 2 === 0 ? [[name, texts[at + 1] ?? ""] as const] : []));
  }
}

class Entry {
  command: Refused["type"] = "admit";
  plan = "";
  verdict = "";
  /** The names of the limits that refused, with spaces between them. */
  limits = "";
  attributes = new Words(attributeBytesMax);
  firstAtMs = 0;
  lastAtMs = 0;
  count = 0;
  /** The number of its latest refusal among all of the node. */
  turn = 0;
}

class Customer {
  key = new Words(1 + keyBytesMax);
  database = 0;
  readonly entries: Entry[] = [];
  /** The entries from this index on are those of an earlier customer. */
  size = 0;
  /** True if it was refused again since the search for room last passed it. */
  isRecent = false;

  /** Returns an entry that is unused, or else the oldest. */
  freeEntry(): Entry {
    const { entries } = this;
    if (this.size < refusalsPerCustomerMax) return (entries[this.size++] ??= new Entry());
    let oldest = entries[0] as Entry;
    for (const entry of entries) if (entry.turn < oldest.turn) oldest = entry;
    return oldest;
  }
}

export class RecentRefusals {
  /** Of two customers with the same hash, the later replaces the earlier. */
  readonly #byHash = new Map<number, Customer>();
  readonly #ring: Customer[] = [];
  #hand = 0;
  #turn = 0;
  /** Those of the present call. To keep one, it is swapped for the one that it replaces. */
  #key = new Words(1 + keyBytesMax);
  #attributes = new Words(attributeBytesMax);

  /** `limits` has the names of the limits that refused, with spaces between them. */
  add(refused: Refused, plan: string, verdict: string, limits: string): void {
    const customer = this.#ensure(refused);
    const attributes = this.#attributes;
    attributes.clear(0);
    for (const { name, value } of refused.attributes) {
      if (attributes.length + name.length + value.length + 2 > attributeBytesMax) continue;
      attributes.add(name);
      attributes.add(value);
    }
    const nowMs = Date.now();
    let entry: Entry | undefined;
    for (let at = 0; at < customer.size && entry === undefined; at++) {
      const each = customer.entries[at] as Entry;
      if (!each.attributes.equals(attributes) || each.limits !== limits) continue;
      if (each.verdict === verdict && each.plan === plan && each.command === refused.type) entry = each;
    }
    if (entry === undefined) {
      entry = customer.freeEntry();
      this.#attributes = entry.attributes;
      entry.attributes = attributes;
      entry.command = refused.type;
      entry.plan = plan;
      entry.verdict = verdict;
      entry.limits = limits;
      entry.firstAtMs = nowMs;
      entry.count = 0;
    }
    entry.lastAtMs = nowMs;
    entry.turn = ++this.#turn;
    entry.count++;
  }

  /** Returns the refusals of the customer with this name, latest first. */
  of(database: number, key: Uint8Array): readonly RecentRefusal[] {
    const customer = key.length > keyBytesMax ? undefined : this.#find(database, key);
    const entries = customer?.entries.slice(0, customer.size) ?? [];
    return entries
      .sort((left, right) => right.turn - left.turn)
      .map(({ command, plan, verdict, limits, attributes, firstAtMs, lastAtMs, count }) => ({
        ...{ command, plan, verdict, firstAtMs, lastAtMs, count },
        limits: limits.split(" ").filter((limit) => limit !== ""),
        attributes: attributes.pairs(),
      }));
  }

  #find(database: number, key: Uint8Array): Customer | undefined {
    this.#key.clear(database);
    this.#key.add(key);
    const customer = this.#byHash.get(this.#key.hash);
    return customer?.database === database && customer.key.equals(this.#key) ? customer : undefined;
  }

  #ensure({ database, key }: Refused): Customer {
    const found = this.#find(database, key);
    if (found !== undefined) {
      found.isRecent = true;
      return found;
    }
    const customer = this.#freeCustomer();
    const former = customer.key;
    if (this.#byHash.get(former.hash) === customer) this.#byHash.delete(former.hash);
    customer.key = this.#key;
    this.#key = former;
    customer.database = database;
    customer.size = 0;
    this.#byHash.set(customer.key.hash, customer);
    return customer;
  }

  /** Returns a new customer, or one that was not refused lately (the clock algorithm of page replacement). */
  #freeCustomer(): Customer {
    for (;;) {
      const customer = (this.#ring[this.#hand] ??= new Customer());
      this.#hand = (this.#hand + 1) % refusedCustomersMax;
      if (!customer.isRecent) return customer;
      customer.isRecent = false;
    }
  }
}
