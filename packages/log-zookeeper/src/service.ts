/** ZooKeeper as the service for external logs: its options, and the creation and check of the prefix. */
import { invariant, onceUnlessFailed, QuipuError, requireSupported } from "@quipu/core";
import {
  type BlobStore,
  type ExternalLog,
  type ExternalService,
  type ServiceSite,
  isMetadataLog,
  type MetadataStore,
} from "@quipu/log";
import { Client } from "./client.ts";
import {
  blobBuckets,
  blobPath,
  decodeFormat,
  formatValue,
  formatVersion,
  type Layout,
  layoutOf,
  noValue,
  pathsOf,
  registerPath,
  unescapeName,
} from "./layout.ts";
import { ZooKeeperLog } from "./log.ts";
import { Usage } from "./usage.ts";
import { lossyRelease } from "./versions.ts";
import { code, type Operation } from "./wire/protocol.ts";
import type { Endpoint } from "./wire/socket.ts";

export interface ZooKeeperOptions {
  /** `host`, `host:port` or `[address]:port` of servers of one ensemble; the client uses any of them. */
  readonly endpoints: readonly string[];
  /** All nodes are under this prefix; default `/quipu`. */
  readonly prefix?: string;
  /** User and password (ZooKeeper's scheme `digest`). Only this user can access the nodes that Quipu creates. */
  readonly credentials?: { readonly user: string; readonly password: string };
  /** Returns the current certificates. With it, the endpoints are the servers' `secureClientPort`. */
  readonly tls?: Endpoint["tls"];
  /** True if the operator accepts a release that can lose acknowledged changes. */
  readonly allowsDataLoss?: boolean;
  /**
   * The time for which a server keeps a silent session; default 6,000. The client notices a dead server after two
   * thirds of it.
   */
  readonly sessionTimeoutMs?: number;
  /** The time that a request waits for a connection, and then again for its answer; default 5,000. */
  readonly timeoutMs?: number;
  /** Maximum size of one value; reduce it only if the servers have a lower `jute.maxbuffer`. */
  readonly valueBytesMax?: number;
  /** Maximum number of appends to one log; at half of it the log reports `needsRollover`. Tests reduce it. */
  readonly appendsMax?: number;
  /** The size that the data should stay below: a quarter of the servers' heap. Default: 256 MiB. */
  readonly bytesMax?: number;
  /** While somebody asks for `room`, the data is measured this often, and after large writes; default 10,000. */
  readonly measureIntervalMs?: number;
}

const portDefault = 2181;
/**
 * A server closes the connection if a request exceeds 1,048,575 bytes (its `jute.maxbuffer`). An append adds about 300
 * bytes and three paths to its value.
 */
const valueBytesMaxDefault = 960 * 1024;
/**
 * Versions are int32, and so is the counter of a directory's changes. Every batch causes two changes: when it is
 * created and when it is removed. Half of this limit is 500 million batches.
 */
const appendsMaxDefault = 1_000_000_000;
/**
 * ZooKeeper keeps all data in its heap, by default 1,000 MB, and has no limit of its own before that is exhausted. A
 * large value can take twice its size there, and the server needs as much again for its own work.
 */
const bytesMaxDefault = 256 * 1024 * 1024;
/** The share of that size after which a writer measures again. Ten seconds of writes can exhaust the servers' heap. */
const unmeasuredShareMax = 1 / 64;
/** If several clients create the prefix at once, all but one check again. */
const prepareAttemptsMax = 5;

/**
 * Connects at once, and retries until it is closed. An unreachable ensemble makes only the individual calls fail.
 * Throws INVALID_CONFIGURATION for invalid options.
 */
export class ZooKeeperService implements ExternalService {
  readonly engine = "zookeeper";
  readonly description: string;
  readonly valueBytesMax: number;
  readonly registers: MetadataStore;
  readonly blobs: BlobStore;
  readonly #addresses: readonly string[];
  readonly #layout: Layout;
  readonly #client: Client;
  /** The servers whose release matters. */
  readonly #checked: readonly Endpoint[];
  readonly #appendsMax: number;
  readonly #bytesMax: number;
  readonly #usage: Usage;
  /** Resolves when the prefix belongs to Quipu. */
  readonly #ready = onceUnlessFailed(() => this.#prepare());

  constructor(options: ZooKeeperOptions) {
    const prefix = checkPrefix(options.prefix ?? "/quipu");
    const endpoints = options.endpoints.map((each) => ({ ...parseEndpoint(each), tls: options.tls }));
    if (endpoints.length === 0) throw misconfigured("no endpoint is given");
    this.valueBytesMax = options.valueBytesMax ?? valueBytesMaxDefault;
    this.#appendsMax = options.appendsMax ?? appendsMaxDefault;
    this.#addresses = options.endpoints;
    this.#layout = layoutOf(prefix);
    this.#checked = options.allowsDataLoss === true ? [] : endpoints;
    this.#client = new Client({
      endpoints,
      credentials: checkCredentials(options.credentials),
      sessionTimeoutMs: options.sessionTimeoutMs ?? 6_000,
      timeoutMs: options.timeoutMs ?? 5_000,
    });
    this.description = `${this.#client.where}, prefix ${prefix}`;
    this.#bytesMax = options.bytesMax ?? bytesMaxDefault;
    this.#usage = new Usage(this.#ready, this.#layout, {
      ms: options.measureIntervalMs ?? 10_000,
      bytes: unmeasuredShareMax * this.#bytesMax,
    });
    this.registers = new ZooKeeperRegisters(this.#ready, this.#layout, this.valueBytesMax);
    this.blobs = new ZooKeeperBlobs(this.#ready, this.#layout, this.valueBytesMax);
  }

  get room(): ExternalService["room"] {
    const usedBytes = this.#usage.usedBytes(this.#client.writtenBytes);
    return usedBytes === undefined ? undefined : { usedBytes, bytesMax: this.#bytesMax };
  }

  measureRoom(): Promise<void> {
    return this.#usage.measure();
  }

  async risk(): Promise<string | undefined> {
    // The servers that are down can't be asked, so wait until one is up.
    await this.#client.readSeen([this.#layout.format]);
    return await lossyRelease(this.#checked);
  }

  async checkFounding(): Promise<void> {
    const risk = await this.risk();
    if (risk !== undefined) throw new QuipuError("INVALID_CONFIGURATION", risk);
  }

  site(): Promise<ServiceSite> {
    return Promise.resolve({ addresses: this.#addresses });
  }

  /** A copy of a node is created by another transaction, at another time. */
  async fingerprint(): Promise<string> {
    const client = await this.#ready();
    const { format } = this.#layout;
    const [node] = await client.readLatest(format, [format]);
    if (node === undefined) throw client.error("LOG_CORRUPT", `${format} is missing: another client removed it`);
    return node.creation;
  }

  async listLogs(): Promise<readonly string[]> {
    const client = await this.#ready();
    const { format, logs } = this.#layout;
    const [names] = await client.listLatest(format, [logs]);
    if (names === undefined) throw client.error("LOG_CORRUPT", `${logs} is missing: another client removed it`);
    return names.map((name) => unescapeName(name) ?? name).sort();
  }

  async createLog(log: string): Promise<void> {
    await (await this.#log(log)).make();
  }

  async openLog(log: string): Promise<ExternalLog> {
    const opened = await this.#log(log);
    await opened.check();
    return opened;
  }

  async removeLog(log: string): Promise<void> {
    await (await this.#log(log)).remove();
  }

  close(): Promise<void> {
    return this.#client.close();
  }

  async #log(name: string): Promise<ZooKeeperLog> {
    const client = await this.#ready();
    return new ZooKeeperLog(client, this.#layout.format, pathsOf(this.#layout, name), {
      valueBytesMax: this.valueBytesMax,
      appendsMax: this.#appendsMax,
      // Blobs don't count: ZooKeeper has no quota to raise, and only a deletion in the log makes a checkpoint smaller.
      isFull: () => !isMetadataLog(name) && this.#usage.logBytes >= this.#bytesMax,
    });
  }

  async #prepare(): Promise<Client> {
    const { prefix, format } = this.#layout;
    for (let attempt = 0; attempt < prepareAttemptsMax; attempt++) {
      const [found, foundPrefix] = await this.#client.readSeen([format, prefix]);
      if (found !== undefined) {
        const version = decodeFormat(found.value);
        if (version === undefined)
          throw this.#client.error("LOG_CORRUPT", `${format} shows that ${prefix} does not belong to Quipu`);
        requireSupported(`${this.description} has format`, version, formatVersion);
        if (await this.#client.isLeftOpen(prefix)) await this.#client.restrict([prefix]);
        return this.#client;
      }
      if (foundPrefix !== undefined && foundPrefix.children > 0) {
        throw this.#client.error("LOG_CORRUPT", `${prefix} has nodes that Quipu did not create: ${format} is missing`);
      }
      await this.#found(foundPrefix !== undefined);
    }
    throw this.#client.error(
      "LOG_CORRUPT",
      `${prefix} keeps appearing and disappearing: another client is changing it`,
    );
  }

  /** Creates all nodes in one transaction, so that a prefix with any content also has its format. */
  async #found(prefixIsThere: boolean): Promise<void> {
    const { prefix, format, logs, registers, blobs } = this.#layout;
    if (!prefixIsThere) await this.#makeParents(prefix);
    const own: readonly Operation[] = prefixIsThere ? [] : [{ type: "create", path: prefix, value: noValue }];
    await this.#client.transactWithRetry([
      ...own,
      { type: "create", path: format, value: formatValue },
      ...[logs, registers, blobs].map((path): Operation => ({ type: "create", path, value: noValue })),
    ]);
  }

  async #makeParents(prefix: string): Promise<void> {
    const parts = prefix.split("/").slice(1, -1);
    for (let count = 1; count <= parts.length; count++) {
      const made = await this.#client.createWithRetry(`/${parts.slice(0, count).join("/")}`, noValue);
      if (made === code.noNode) return; // Another client removed the parent: the next attempt checks again.
    }
  }
}

function parseEndpoint(endpoint: string): Endpoint {
  const match = /^(?:\[(?<address>[0-9a-fA-F:.]+)\]|(?<host>[^\s:/[\]]+))(?::(?<port>\d{1,5}))?$/.exec(endpoint);
  const host = match?.groups?.["address"] ?? match?.groups?.["host"];
  const port = Number(match?.groups?.["port"] ?? portDefault);
  if (host === undefined || port < 1 || port > 65_535) throw misconfigured(`endpoint ${endpoint} is not host:port`);
  return { host, port };
}

function checkPrefix(prefix: string): string {
  const isPath = /^(?:\/[A-Za-z0-9._-]+)+$/.test(prefix) && !/\/\.{1,2}(?:\/|$)/.test(prefix);
  if (!isPath) throw misconfigured(`prefix ${prefix} is not a path like /quipu of letters, digits and .-_`);
  if (/^\/zookeeper(?:\/|$)/.test(prefix)) throw misconfigured(`prefix ${prefix} is reserved by ZooKeeper`);
  return prefix;
}

function checkCredentials(credentials: ZooKeeperOptions["credentials"]): string | undefined {
  if (credentials === undefined) return undefined;
  const { user, password } = credentials;
  if (user === "" || user.includes(":")) throw misconfigured("the user is empty or contains a colon");
  return `${user}:${password}`;
}

function misconfigured(what: string): QuipuError {
  return new QuipuError("INVALID_CONFIGURATION", `zookeeper: ${what}`);
}

/** A node's version is an int32. A register changes only when a log is reconfigured, so it never reaches this. */
const versionMax = 2 ** 31 - 2;

/**
 * Registers: one node each. A register's version is that of the node plus one, so that 0 can mean that it does not
 * exist.
 */
class ZooKeeperRegisters implements MetadataStore {
  readonly #client: () => Promise<Client>;
  readonly #layout: Layout;
  readonly #valueBytesMax: number;

  /** `client` resolves when the prefix is known to belong to Quipu. */
  constructor(client: () => Promise<Client>, layout: Layout, valueBytesMax: number) {
    this.#client = client;
    this.#layout = layout;
    this.#valueBytesMax = valueBytesMax;
  }

  async get(key: string): Promise<{ readonly version: number; readonly value: Uint8Array } | undefined> {
    const client = await this.#client();
    const [node] = await client.readLatest(this.#layout.format, [registerPath(this.#layout, key)]);
    return node === undefined ? undefined : { version: node.version + 1, value: node.value };
  }

  async compareAndSet(key: string, expectedVersion: number, value: Uint8Array): Promise<boolean> {
    invariant(value.length <= this.#valueBytesMax, `a register of ${value.length} bytes`);
    invariant(
      expectedVersion >= 0 && expectedVersion <= versionMax,
      `version ${expectedVersion} of register ${key}, at most ${versionMax}`,
    );
    const client = await this.#client();
    const path = registerPath(this.#layout, key);
    const result = await client.transact([
      expectedVersion === 0
        ? { type: "create", path, value }
        : { type: "setData", path, value, version: expectedVersion - 1 },
    ]);
    if (result.done) return true;
    if (result.code === code.noNode && expectedVersion === 0) throw this.#missing(client);
    return false;
  }

  #missing(client: Client): QuipuError {
    return client.error("LOG_CORRUPT", `${this.#layout.registers} is missing: another client removed it`);
  }
}

/** Other clients may put or remove the same blob concurrently, but losing this often indicates another problem. */
const putAttemptsMax = 10;

/** Blobs: one node each, distributed over buckets by a hash of the name, so that no list of names becomes too long. */
class ZooKeeperBlobs implements BlobStore {
  readonly #client: () => Promise<Client>;
  readonly #layout: Layout;
  readonly #valueBytesMax: number;

  /** `client` resolves when the prefix is known to belong to Quipu. */
  constructor(client: () => Promise<Client>, layout: Layout, valueBytesMax: number) {
    this.#client = client;
    this.#layout = layout;
    this.#valueBytesMax = valueBytesMax;
  }

  async put(name: string, bytes: Uint8Array): Promise<void> {
    invariant(bytes.length <= this.#valueBytesMax, `a blob of ${bytes.length} bytes`);
    const client = await this.#client();
    const { bucket, path } = blobPath(this.#layout, name);
    for (let attempt = 0; attempt < putAttemptsMax; attempt++) {
      const created = await client.createWithRetry(path, bytes);
      if (created === code.ok) return;
      if (created === code.noNode) {
        const made = await client.createWithRetry(bucket, noValue);
        if (made === code.noNode) throw client.error("LOG_CORRUPT", `${this.#layout.blobs} is missing`);
      } else if ((await client.setWithRetry(path, bytes)) === code.ok) return;
    }
    throw client.error("LOG_CORRUPT", `${path} keeps appearing and disappearing: another client is changing it`);
  }

  async get(name: string): Promise<Uint8Array | undefined> {
    const client = await this.#client();
    const { path } = blobPath(this.#layout, name);
    const [node] = await client.readLatest(this.#layout.format, [path]);
    return node?.value;
  }

  async remove(name: string): Promise<void> {
    const client = await this.#client();
    const { path } = blobPath(this.#layout, name);
    const [removed] = await client.removeEach([path]);
    if (removed === code.ok || removed === code.noNode) return;
    throw client.error("LOG_CORRUPT", `${path} has child nodes that Quipu did not create`);
  }

  async list(prefix: string): Promise<readonly string[]> {
    const client = await this.#client();
    const buckets = blobBuckets(this.#layout);
    const found = await client.listLatest(this.#layout.format, buckets);
    const names = found.flatMap((children, index) =>
      (children ?? []).map((child) => {
        const name = unescapeName(child);
        if (name !== undefined) return name;
        throw client.error("LOG_CORRUPT", `${buckets[index]}/${child} is not a Quipu blob`);
      }),
    );
    return names.filter((name) => name.startsWith(prefix)).sort();
  }
}
