/**
 * Reads counters, strings, hashes and sets from a running Redis, page by page, without stopping or changing it. `SCAN`
 * returns every key that exists the whole time, some of them twice. A Redis Cluster is read as a whole, so it does not
 * matter on which primary a key is.
 */
import { invalidConfiguration, QuipuError } from "@quipu/core";
import { appendCommand, ReplyError, replyText, type ReplyValue, type RespWriter } from "@quipu/protocol";
import { keySlot } from "@quipu/routing";
import { type Address, itemsOf, parseAddress, Pipeline, refusal } from "quipudb-client/pipeline";
import type { Entry, EntryName } from "./entry.ts";
import {
  askAll,
  type Collection,
  type CollectionSource,
  isCollectionType,
  readEntries,
  readCollections,
} from "./collections.ts";
import { keyBytesMax, stringBytesMax } from "./limits.ts";

/** The `COUNT` of one SCAN. Redis serves no other client while it reads a page, which takes about a millisecond. */
const keysPerPage = 1000;

/**
 * The number of bytes read of each value at first. Counters and most strings fit. Longer values are read separately, so
 * that a page needs little memory.
 */
const shortBytesMax = 4096;

export interface Page {
  readonly entries: readonly Entry[];
  readonly isLast: boolean;
}

/** The result of one SCAN. */
interface Found {
  readonly entries: readonly Entry[];
  /** Their fields and members are not read yet. */
  readonly collections: readonly Collection[];
  /** The cursor of the next page; "0" at the end. */
  readonly next: string;
}

export interface SourceOptions {
  /** As in `SCAN MATCH`. Default: all keys. */
  readonly match?: string | undefined;
}

export class RedisSource {
  readonly name: string;
  /** Entries with an expiry may differ from earlier readings by this much. */
  readonly expiryToleranceMs: number;
  /** The number of skipped keys, by reason: `list`, `stream` and others. */
  readonly skipped: Map<string, number>;
  readonly #servers: readonly RedisServer[];
  /** The primaries, in the order of `#servers`. Undefined if the source is not a Redis Cluster. */
  readonly #cluster: readonly Primary[] | undefined;

  private constructor(
    name: string,
    servers: readonly RedisServer[],
    cluster: readonly Primary[] | undefined,
    skipped: Map<string, number>,
  ) {
    this.name = name;
    this.#servers = servers;
    this.#cluster = cluster;
    this.skipped = skipped;
    this.expiryToleranceMs = Math.max(...servers.map((server) => server.expiryToleranceMs));
  }

  static async open(address: Address, options: SourceOptions = {}): Promise<RedisSource> {
    const skipped = new Map<string, number>();
    const opened: RedisServer[] = [];
    const open = async (each: Address): Promise<RedisServer> => {
      const server = await RedisServer.open(each, options, skipped);
      opened.push(server);
      return server;
    };
    try {
      const first = await open(address);
      if (!first.isInCluster) return new RedisSource(first.name, opened, undefined, skipped);
      const cluster = await first.primaries();
      if (cluster.length === 0) throw invalidConfiguration(`the Redis Cluster at ${first.name} has no slots`);
      for (const primary of cluster) await open(primary.address);
      first.close();
      return new RedisSource(first.name, opened.slice(1), cluster, skipped);
    } catch (error) {
      for (const server of opened) server.close();
      throw error;
    }
  }

  /** Returns the number of keys in the whole database, regardless of `match`. */
  async keyCount(): Promise<number> {
    const counts = await Promise.all(this.#servers.map((server) => server.keyCount()));
    return counts.reduce((sum, count) => sum + count, 0);
  }

  /** The numbers of the databases that have keys. */
  databases(): Promise<readonly number[]> {
    return this.#first.databases();
  }

  /** Returns the Unix time in milliseconds by the clock of the first server. */
  nowMs(): Promise<number> {
    return this.#first.nowMs();
  }

  /**
   * Returns a mark for each server. Rejects if one is a replica, or if slots have moved since {@link RedisSource.open}.
   */
  marks(): Promise<readonly ServerMark[]> {
    const slotsOf = (primaries: readonly Primary[]): string => JSON.stringify(primaries.map(({ slots }) => slots));
    return Promise.all(
      this.#servers.map(async (server) => {
        if (this.#cluster !== undefined && slotsOf(await server.primaries()) !== slotsOf(this.#cluster))
          throw slotsMove(this.name);
        return server.mark();
      }),
    );
  }

  async *pages(): AsyncGenerator<Page, void, undefined> {
    this.skipped.clear();
    for (const server of this.#servers) {
      for await (const { entries, isLast } of server.pages())
        yield { entries, isLast: isLast && server === this.#servers.at(-1) };
    }
  }

  /** Reads the current entries; undefined for those that do not exist or have another type. */
  async read(names: readonly EntryName[]): Promise<readonly (Entry | undefined)[]> {
    const indexes = names.map(({ key }) => {
      const slot = keySlot(key);
      return this.#cluster?.findIndex(({ slots }) => slots.some(([first, last]) => slot >= first && slot <= last)) ?? 0;
    });
    const found = await Promise.all(
      this.#servers.map(async (server, serverIndex) =>
        (await server.read(names.filter((_, index) => indexes[index] === serverIndex))).values(),
      ),
    );
    return indexes.map((serverIndex) => found[serverIndex]?.next().value);
  }

  close(): void {
    for (const server of this.#servers) server.close();
  }

  get #first(): RedisServer {
    return this.#servers[0] as RedisServer;
  }
}

class RedisServer {
  readonly name: string;
  readonly isInCluster: boolean;
  readonly expiryToleranceMs: number;
  readonly #address: Address;
  readonly #skipped: Map<string, number>;
  readonly #link: Pipeline;
  readonly #match: readonly string[];
  readonly #hasExpiryTime: boolean;
  readonly #collections: CollectionSource;

  private constructor(
    link: Pipeline,
    address: Address,
    info: string,
    { match }: SourceOptions,
    skipped: Map<string, number>,
  ) {
    this.#link = link;
    this.#address = address;
    this.#skipped = skipped;
    this.name = link.name;
    this.isInCluster = infoField(info, "cluster_enabled") === "1";
    this.#match = match === undefined ? [] : ["MATCH", match];
    // PEXPIRETIME came with Redis 7. Before, only the remaining time is known, which is a little less each time.
    this.#hasExpiryTime = Number.parseInt(infoField(info, "redis_version")) >= 7;
    this.expiryToleranceMs = this.#hasExpiryTime ? 0 : 1000;
    this.#collections = {
      link,
      expiryCommand: this.#hasExpiryTime ? "PEXPIRETIME" : "PTTL",
      nowMs: () => this.nowMs(),
      expiryToleranceMs: this.expiryToleranceMs,
      skip: (what) => this.#skip(what, 1),
    };
  }

  static async open(address: Address, options: SourceOptions, skipped: Map<string, number>): Promise<RedisServer> {
    const link = await Pipeline.open(address);
    try {
      return new RedisServer(link, address, replyText(await link.run("INFO")) ?? "", options, skipped);
    } catch (error) {
      link.close();
      throw error;
    }
  }

  primaries(): Promise<readonly Primary[]> {
    return clusterPrimaries(this.#link, this.#address);
  }

  async databases(): Promise<readonly number[]> {
    const info = replyText(await this.#link.run("INFO", "keyspace")) ?? "";
    return [...info.matchAll(/^db(\d+):keys=[1-9]/gm)].map(([, database]) => Number(database));
  }

  async mark(): Promise<ServerMark> {
    const info = replyText(await this.#link.run("INFO", "all")) ?? "";
    if (infoField(info, "role") !== "slave") return markOf(this.name, info);
    const primary = `${infoField(info, "master_host")}:${infoField(info, "master_port")}`;
    const text = `${this.name} is a replica and may be stale: use its primary, ${primary}`;
    throw invalidConfiguration(text);
  }

  /** Returns the number of keys in the whole database, regardless of `match`. */
  async keyCount(): Promise<number> {
    return Number(await this.#link.run("DBSIZE"));
  }

  /** Returns the Unix time in milliseconds by this server's clock. */
  async nowMs(): Promise<number> {
    return unixTimeMs(await this.#link.run("TIME"));
  }

  /** Reads one page ahead. */
  async *pages(): AsyncGenerator<Page, void, undefined> {
    let reading = this.#readPage("0");
    for (;;) {
      const page = await reading;
      if (page.next !== "0") {
        reading = this.#readPage(page.next);
        // The await above reports the error, if the caller continues.
        reading.catch(() => undefined);
      }
      for await (const entries of readCollections(this.#collections, page.collections))
        yield { entries, isLast: false };
      yield { entries: page.entries, isLast: page.next === "0" };
      if (page.next === "0") return;
    }
  }

  /** Reads the current entries; undefined for those that do not exist or have another type. */
  read(names: readonly EntryName[]): Promise<readonly (Entry | undefined)[]> {
    return readEntries(this.#collections, names, (keys) => this.#readKeys(keys));
  }

  async #readKeys(keys: readonly Uint8Array[]): Promise<readonly (Entry | undefined)[]> {
    const time = this.#hasExpiryTime ? 0 : await this.nowMs();
    const replies = await this.#link.ask(keys.length * 2, (out) => {
      for (const key of keys) {
        appendCommand(out, ["GETRANGE", key, "0", String(shortBytesMax - 1)]);
        appendCommand(out, [this.#hasExpiryTime ? "PEXPIRETIME" : "PTTL", key]);
      }
    });
    const entries: (Entry | undefined)[] = [];
    for (const [index, key] of keys.entries()) {
      const value = replies[index * 2] ?? null;
      const expiry = replies[index * 2 + 1];
      // -2: the key does not exist, and GETRANGE returns an empty string.
      const isThere = value instanceof Uint8Array && typeof expiry === "number" && expiry !== -2;
      if (!isThere && value instanceof ReplyError && value.code !== "WRONGTYPE") {
        throw refusal(this.name, "GETRANGE", value);
      }
      entries.push(isThere ? { key, value, expiresAtMs: expiry === -1 ? null : expiry + time } : undefined);
    }
    return this.#withLongValues(entries);
  }

  close(): void {
    this.#link.close();
  }

  async #readPage(cursor: string): Promise<Found> {
    const found = await this.#link.run("SCAN", cursor, ...this.#match, "COUNT", String(keysPerPage));
    const [next = null, list] = itemsOf(found);
    if (!Array.isArray(list)) throw new QuipuError("INVALID_ARGUMENT", `${this.name} sent an invalid reply to SCAN`);
    const keys = (list as readonly Uint8Array[]).filter((key) => key.length <= keyBytesMax);
    if (keys.length < list.length) this.#skip("key that is too long", list.length - keys.length);
    const entries = await this.#readKeys(keys);
    const collections = await this.#collectionsOf(keys.filter((_, index) => entries[index] === undefined));
    return { entries: entries.filter((entry) => entry !== undefined), collections, next: replyText(next) ?? "0" };
  }

  /** Reads the values that were truncated again in full, one after the other. */
  async #withLongValues(entries: (Entry | undefined)[]): Promise<readonly (Entry | undefined)[]> {
    for (const [index, entry] of entries.entries()) {
      if (entry === undefined || entry.value.length < shortBytesMax) continue;
      const [value] = await askAll(this.#link, [["GETRANGE", entry.key, "0", String(stringBytesMax)]]);
      const isWhole = value instanceof Uint8Array && value.length <= stringBytesMax;
      entries[index] = isWhole ? { ...entry, value } : undefined;
    }
    return entries;
  }

  /** Returns the keys that are collections, and counts the others as skipped. */
  async #collectionsOf(keys: readonly Uint8Array[]): Promise<readonly Collection[]> {
    const collections: Collection[] = [];
    const ask = (out: RespWriter): void => keys.forEach((key) => appendCommand(out, ["TYPE", key]));
    for (const [index, reply] of (await this.#link.ask(keys.length, ask)).entries()) {
      const type = replyText(reply);
      // The type "none" means that the key was deleted or has expired meanwhile.
      if (isCollectionType(type)) collections.push({ key: keys[index] as Uint8Array, type });
      else if (type === "string") this.#skip("string that is too long", 1);
      else if (type !== undefined && type !== "none") this.#skip(type, 1);
    }
    return collections;
  }

  #skip(what: string, count: number): void {
    this.#skipped.set(what, (this.#skipped.get(what) ?? 0) + count);
  }
}

/** Converts the reply to TIME, which has seconds and microseconds. */
function unixTimeMs(reply: ReplyValue): number {
  const [seconds = 0, microseconds = 0] = itemsOf(reply).map((part) => Number(replyText(part)));
  return seconds * 1000 + Math.floor(microseconds / 1000);
}

/** True if the text is an address of Redis, and not the name of a file. */
export function isRedisAddress(text: string): boolean {
  return /^rediss?:\/\//.test(text);
}

const redisPort = 6379;

/** Parses `redis://[[user]:password@]host[:port][/database]`, or `rediss://` for TLS. */
export function parseRedisAddress(text: string): Address {
  return { ...parseAddress(text, redisPort), pin: undefined };
}

// Finds the servers that have the keys of a Redis: the one at the address, or all primaries of its Redis Cluster.

export interface Primary {
  readonly address: Address;
  /** First and last slot of each range. */
  readonly slots: readonly (readonly [number, number])[];
}

/**
 * Returns the primaries that have slots, as the server behind `link` knows them, sorted by first slot. Rejects while
 * that server is moving a slot, because a moving key can be missed on both servers.
 */
async function clusterPrimaries(link: Pipeline, address: Address): Promise<readonly Primary[]> {
  const lines = (replyText(await link.run("CLUSTER", "NODES")) ?? "").trim().split("\n");
  const primaries = lines.flatMap((line): readonly Primary[] => {
    // https://redis.io/docs/latest/commands/cluster-nodes/
    const [, endpoint = "", flags = "", , , , , , ...ranges] = line.trim().split(" ");
    if (ranges.some((range) => range.startsWith("["))) throw slotsMove(link.name);
    if (!flags.includes("master") || ranges.length === 0) return [];
    const [, ip = "", port = "", hostname = ""] = /^(.*):(\d+)@\d+(?:,([^,]*))?/.exec(endpoint) ?? [];
    const slots = ranges.map((range) => {
      const [first = 0, last = first] = range.split("-").map(Number);
      return [first, last] as const;
    });
    const host = hostname || ip || (address.endpoints[0]?.host ?? "");
    return [{ address: { ...address, endpoints: [{ host, port: Number(port) }] }, slots }];
  });
  return primaries.toSorted((one, other) => (one.slots[0]?.[0] ?? 0) - (other.slots[0]?.[0] ?? 0));
}

function slotsMove(name: string): QuipuError {
  const text = `the Redis Cluster at ${name} is moving slots, so keys could be missed: run the command again when it has finished`;
  return new QuipuError("ABORTED", text);
}

// Tells from `INFO` whether a Redis is the one that an import has read before, and whether it may have lost data since
// (docs/design/interfaces.md#import). The fields are those of https://redis.io/docs/latest/commands/info/.

/** The identity and statistics of one primary at one moment. */
export interface ServerMark {
  readonly name: string;
  /** The `run_id`, which changes with each start. */
  readonly runId: string;
  /** The id of the server's replication stream, and the stream's length. */
  readonly replicationId: string;
  readonly offset: number;
  /** The stream that the server followed before it became a primary, and the first offset that it did not get. */
  readonly formerId: string;
  readonly formerEnd: number;
  /** The numbers of evicted keys and of flushes since the server's start. */
  readonly evictions: number;
  readonly flushes: number;
  readonly canEvict: boolean;
}

/** Returns a field of an `INFO` reply, or an empty string if it is missing. */
function infoField(info: string, name: string): string {
  return new RegExp(`^${name}:(.*)$`, "m").exec(info)?.[1] ?? "";
}

/** Builds a mark from `info`, the reply to `INFO all`. */
function markOf(name: string, info: string): ServerMark {
  const field = (each: string): string => infoField(info, each);
  const calls = (command: string): number => Number(/calls=(\d+)/.exec(field(`cmdstat_${command}`))?.[1] ?? 0);
  return {
    name,
    // Some Redis-compatible servers have no `run_id`.
    runId: field("run_id") || name,
    replicationId: field("master_replid"),
    offset: Number(field("master_repl_offset")),
    formerId: field("master_replid2").replace(/^0+$/, ""),
    formerEnd: Number(field("second_repl_offset")),
    evictions: Number(field("evicted_keys")),
    flushes: calls("flushall") + calls("flushdb") + calls("swapdb"),
    canEvict: field("maxmemory") !== "0" && field("maxmemory_policy") !== "noeviction",
  };
}

/** True if one of the servers is one of the earlier ones, or was its replica. */
export function isSameSource(earlier: readonly ServerMark[], now: readonly ServerMark[]): boolean {
  return earlier.some((old) => now.some((mark) => mark.runId === old.runId || wasReplicaOf(mark, old)));
}

function wasReplicaOf({ formerId }: ServerMark, old: ServerMark): boolean {
  return formerId !== "" && formerId === old.replicationId;
}

/**
 * Returns the reason why the servers may have lost keys or writes since the earlier marks, or undefined if they have
 * lost nothing.
 */
export function lossSince(earlier: readonly ServerMark[], now: readonly ServerMark[]): string | undefined {
  if (earlier.length === 0) return undefined;
  for (const old of earlier) {
    const same = now.find(({ runId }) => runId === old.runId);
    // A primary that has been a replica meanwhile has got the data of another server.
    if (same !== undefined && (same.formerId === "" || same.formerId === old.formerId)) continue;
    const successor = now.find((mark) => wasReplicaOf(mark, old));
    if (successor === undefined) return `${old.name} was restarted or replaced`;
    if (successor.formerEnd <= old.offset) return `${successor.name} took over without the last writes of ${old.name}`;
    if (successor.canEvict) return `${old.name} may have evicted keys before ${successor.name} took over`;
  }
  for (const { name, runId, evictions, flushes } of now) {
    const old = earlier.find((mark) => mark.runId === runId) ?? { evictions: 0, flushes: 0 };
    if (evictions < old.evictions || flushes < old.flushes) return `the statistics of ${name} were reset`;
    if (evictions > old.evictions) return `${name} has evicted keys`;
    if (flushes > old.flushes) return `${name} was flushed`;
  }
  return undefined;
}
