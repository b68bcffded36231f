/** Logs, registers and blobs on etcd, under one key prefix. */
import { crc32 } from "node:zlib";
import { fromEarlyBuild, onceUnlessFailed, QuipuError, requireSupported } from "@quipu/core";
import type { BlobStore, ExternalLog, ExternalService, ServiceSite, MetadataStore } from "@quipu/log";
import { EtcdClient } from "./client.ts";
import { checkHead, EtcdLog, headNote } from "./log.ts";
import {
  base64,
  bytesOf,
  endOfPrefix,
  isAbsent,
  isNote,
  isUnchanged,
  keyOf,
  type KeyValue,
  notOurs,
  put,
  range,
  type RangeReply,
  readNote,
  type TxnReply,
  writeNote,
} from "./wire.ts";
import { type EtcdOptions, type EtcdSettings, type Pressure, withDefaults } from "./options.ts";
import { Quota } from "./quota.ts";
import { Upkeep } from "./upkeep.ts";
import { lossyRelease } from "./versions.ts";

/** Pause before a watch is reopened; polling is about as fast. */
const watchPauseMs = 200;

/** Does not contact etcd before the first call. Throws INVALID_CONFIGURATION for invalid options. */
export class EtcdService implements ExternalService {
  readonly engine = "etcd";
  readonly description: string;
  readonly valueBytesMax: number;
  readonly registers: MetadataStore;
  readonly blobs: BlobStore;
  readonly #settings: EtcdSettings;
  readonly #client: EtcdClient;
  readonly #quota: Quota;
  readonly #upkeep: Upkeep;
  /** Checks that the prefix has Quipu's mark, or sets it if the prefix is empty. */
  readonly #isOurs = onceUnlessFailed(() => this.#claim());

  constructor(options: EtcdOptions) {
    const settings = withDefaults(options);
    const { prefix, endpoints, valueBytesMax } = settings;
    if (!/^[!-~]*\/$/.test(prefix)) {
      throw new QuipuError("INVALID_CONFIGURATION", `etcd: the prefix "${prefix}" does not end with a slash`);
    }
    this.#settings = settings;
    this.description = `etcd ${endpoints.join(",")} ${prefix}`;
    this.valueBytesMax = valueBytesMax - envelopeBytes;
    this.#client = new EtcdClient(settings);
    this.#quota = new Quota(this.#client, settings);
    this.#upkeep = new Upkeep(this.#client, this.#quota, settings);
    const values = new EtcdValues(this.#client, prefix, this.valueBytesMax, () => this.#isOurs());
    this.registers = values.registers;
    this.blobs = {
      ...values.blobs,
      put: async (name, bytes) => {
        await this.#isOurs();
        await this.#quota.count(bytes.length);
        await values.blobs.put(name, bytes);
      },
    };
  }

  get pressure(): Pressure {
    return this.#quota.pressure;
  }

  get room(): ExternalService["room"] {
    return this.#quota.room;
  }

  async measureRoom(): Promise<void> {
    await this.#isOurs();
    await this.#quota.poll();
  }

  async risk(): Promise<string | undefined> {
    // The members that are down can't be asked, so wait until one is up.
    await this.#client.call("read", "/v3/kv/range", range(`${this.#settings.prefix}format`));
    return this.#settings.allowsDataLoss ? undefined : await lossyRelease(this.#settings);
  }

  async checkFounding(): Promise<void> {
    const risk = await this.risk();
    if (risk !== undefined) throw new QuipuError("INVALID_CONFIGURATION", risk);
    await this.#upkeep.requireChoice();
  }

  site(): Promise<ServiceSite> {
    return Promise.resolve({ addresses: this.#settings.endpoints.map((each) => each.replace(/^\w+:\/\//, "")) });
  }

  /** Copied keys have other revisions. A restored snapshot has another cluster id only if its peer URLs or token differ. */
  async fingerprint(): Promise<string> {
    await this.#isOurs();
    const key = `${this.#settings.prefix}format`;
    const { header, kvs = [] } = await this.#client.call<RangeReply>("read", "/v3/kv/range", range(key));
    if (kvs[0] === undefined) throw notOurs(key, "it was removed");
    return `${header?.cluster_id}-${kvs[0].create_revision}`;
  }

  /** Asks for one key of each log, and skips the others, of which there may be millions. */
  async listLogs(): Promise<readonly string[]> {
    await this.#isOurs();
    const base = `${this.#settings.prefix}log/`;
    const names: string[] = [];
    for (let from = base; ;) {
      const request = { ...range(from, endOfPrefix(base), 1), keys_only: true };
      const { kvs = [] } = await this.#client.call<RangeReply>("read", "/v3/kv/range", request);
      if (kvs[0] === undefined) return names.sort();
      const key = keyOf(kvs[0]);
      const name = /^[0-9A-Za-z-]+(?=\/)/.exec(key.slice(base.length))?.[0];
      if (name === undefined) throw notOurs(key, "it is not part of a log");
      names.push(name);
      from = endOfPrefix(this.#base(name));
    }
  }

  async createLog(log: string): Promise<void> {
    await this.#isOurs();
    const base = this.#base(log);
    const key = `${base}t`;
    const reply = await this.#client.call<TxnReply>("write", "/v3/kv/txn", {
      compare: [isAbsent(base, endOfPrefix(base))],
      success: [put(key, headNote(log, 1, 1))],
      failure: [{ request_range: range(key) }],
    });
    if (reply.succeeded !== true) checkHead(key, log, reply.responses?.[0]?.response_range?.kvs?.[0]);
  }

  async openLog(log: string): Promise<ExternalLog> {
    await this.#isOurs();
    const opened = new EtcdLog(this.#client, this.#quota, this.#base(log), log, watchPauseMs);
    await opened.head();
    return opened;
  }

  async removeLog(log: string): Promise<void> {
    await this.#isOurs();
    const base = this.#base(log);
    const { kvs = [] } = await this.#client.call<RangeReply>("read", "/v3/kv/range", range(`${base}t`));
    if (kvs[0] !== undefined) checkHead(`${base}t`, log, kvs[0]);
    await this.#client.call("write", "/v3/kv/deleterange", range(base, endOfPrefix(base)));
  }

  close(): Promise<void> {
    this.#upkeep.close();
    this.#client.close();
    return Promise.resolve();
  }

  async #claim(): Promise<void> {
    const key = `${this.#settings.prefix}format`;
    // A full etcd refuses a transaction that could write, even if its condition fails.
    const { kvs } = await this.#client.call<RangeReply>("read", "/v3/kv/range", range(key));
    const mark = kvs?.find((pair) => keyOf(pair) === key) ?? (await this.#setMark(key));
    if (mark !== undefined && isNote("cell", bytesOf(mark))) throw fromEarlyBuild(this.description);
    if (mark !== undefined) readNote(key, "cluster", bytesOf(mark));
    await this.#quota.poll();
    this.#upkeep.start();
  }

  /** Marks an empty prefix. Returns the mark of another node that came first. */
  async #setMark(key: string): Promise<KeyValue | undefined> {
    const { prefix } = this.#settings;
    const everything = range(prefix, endOfPrefix(prefix), 1);
    const reply = await this.#client.call<TxnReply>("read", "/v3/kv/txn", {
      compare: [isAbsent(prefix, endOfPrefix(prefix))],
      success: [put(key, writeNote("cluster", {}))],
      failure: [{ request_range: range(key) }, { request_range: { ...everything, keys_only: true } }],
    });
    if (reply.succeeded === true) return undefined;
    const [mark, first] = (reply.responses ?? []).map((response) => response.response_range?.kvs?.[0]);
    if (mark !== undefined) return mark;
    throw notOurs(first === undefined ? prefix : keyOf(first), `it is under ${prefix}, which is not Quipu's`);
  }

  #base(log: string): string {
    if (!/^[0-9A-Za-z-]+$/.test(log)) throw new QuipuError("INVALID_ARGUMENT", `invalid log name: ${log}`);
    return `${this.#settings.prefix}log/${log}/`;
  }
}

// Registers and blobs: named values under `<prefix>register/` and `<prefix>blob/`.

/** The maximum number of names that one list request returns. */
const listMax = 1000;
/** If other clients change the same blob this often, the names of blobs are not unique, which is a bug. */
const putAttemptsMax = 10;

class EtcdValues {
  readonly registers: MetadataStore;
  readonly blobs: BlobStore;
  readonly #client: EtcdClient;
  readonly #prefix: string;
  readonly #valueBytesMax: number;
  /** Resolves when the prefix is known to belong to Quipu. */
  readonly #ready: () => Promise<void>;

  constructor(client: EtcdClient, prefix: string, valueBytesMax: number, ready: () => Promise<void>) {
    this.#client = client;
    this.#prefix = prefix;
    this.#valueBytesMax = valueBytesMax;
    this.#ready = ready;
    this.registers = {
      get: (name) => this.#getRegister(name),
      compareAndSet: (name, expectedVersion, value) => this.#compareAndSet(name, expectedVersion, value),
    };
    this.blobs = {
      put: (name, bytes) => this.#putBlob(name, bytes),
      get: (name) => this.#getBlob(name),
      remove: (name) => this.#removeBlob(name),
      list: (namePrefix) => this.#listBlobs(namePrefix),
    };
  }

  async #getRegister(name: string): ReturnType<MetadataStore["get"]> {
    const key = `${this.#prefix}register/${checkedName(name)}`;
    const pair = await this.#get(key);
    return pair === undefined ? undefined : { version: Number(pair.version), value: unwrap(key, bytesOf(pair)) };
  }

  /**
   * The version is that of the etcd key: it counts the writes since the key was created, and registers are never
   * removed.
   */
  async #compareAndSet(name: string, expectedVersion: number, value: Uint8Array): Promise<boolean> {
    await this.#ready();
    const key = `${this.#prefix}register/${checkedName(name)}`;
    const reply = await this.#client.call<TxnReply>("write", "/v3/kv/txn", {
      compare: [{ key: base64(key), result: "EQUAL", target: "VERSION", version: String(expectedVersion) }],
      success: [put(key, this.#wrapped(key, value))],
    });
    return reply.succeeded === true;
  }

  async #putBlob(name: string, bytes: Uint8Array): Promise<void> {
    await this.#ready();
    const key = `${this.#prefix}blob/${checkedName(name)}`;
    const value = this.#wrapped(key, bytes);
    for (let attempt = 1; attempt <= putAttemptsMax; attempt++) {
      // Do not overwrite values that Quipu did not write.
      const before = await this.#get(key);
      if (before !== undefined) unwrap(key, bytesOf(before));
      const reply = await this.#client.call<TxnReply>("write", "/v3/kv/txn", {
        compare: [isUnchanged(key, before?.mod_revision ?? "0")],
        success: [put(key, value)],
      });
      if (reply.succeeded === true) return;
    }
    throw new QuipuError("NOQUORUM", `etcd key ${key}: another client keeps changing it`);
  }

  async #getBlob(name: string): Promise<Uint8Array | undefined> {
    const key = `${this.#prefix}blob/${checkedName(name)}`;
    const pair = await this.#get(key);
    return pair === undefined ? undefined : unwrap(key, bytesOf(pair));
  }

  async #removeBlob(name: string): Promise<void> {
    await this.#client.call("write", "/v3/kv/deleterange", range(`${this.#prefix}blob/${checkedName(name)}`));
  }

  async #listBlobs(namePrefix: string): Promise<readonly string[]> {
    const base = `${this.#prefix}blob/`;
    const names: string[] = [];
    const first = `${base}${checkedName(namePrefix, 0)}`;
    for (let from: string | undefined = first; from !== undefined;) {
      const request = { ...range(from, endOfPrefix(first), listMax), keys_only: true };
      const reply: RangeReply = await this.#client.call<RangeReply>("read", "/v3/kv/range", request);
      const keys = (reply.kvs ?? []).map(keyOf);
      for (const key of keys) names.push(key.slice(base.length));
      // The smallest key after the last one.
      from = reply.more === true ? `${keys.at(-1)}\0` : undefined;
    }
    return names;
  }

  async #get(key: string): Promise<KeyValue | undefined> {
    await this.#ready();
    const reply = await this.#client.call<RangeReply>("read", "/v3/kv/range", range(key));
    return reply.kvs?.[0];
  }

  #wrapped(key: string, bytes: Uint8Array): Uint8Array {
    if (bytes.length <= this.#valueBytesMax) return wrap(key, bytes);
    throw new QuipuError("VALUE_TOO_LARGE", `etcd key ${key}: ${bytes.length} bytes, at most ${this.#valueBytesMax}`);
  }
}

function checkedName(name: string, lengthMin = 1): string {
  if (name.length >= lengthMin && name.length <= 512 && /^[0-9A-Za-z/-]*$/.test(name)) return name;
  throw new QuipuError("INVALID_ARGUMENT", `invalid name of a register or blob: ${name.slice(0, 100)}`);
}

// The stored form of registers and blobs: "QLV", version 1, a CRC-32 of the key and the bytes, and the bytes. A later
// version must include its number in the checksum: if the checksum of version 1 is right, another number is damage.

const version = 1;
const letters = Buffer.from("QLV");
const magic = Buffer.from([...letters, version]);
/** The size of the envelope: magic number and checksum. */
const envelopeBytes = 8;

function wrap(key: string, bytes: Uint8Array): Uint8Array {
  const wrapped = Buffer.alloc(envelopeBytes + bytes.length);
  wrapped.set(magic);
  wrapped.writeUInt32LE(crc32(bytes, crc32(key)), magic.length);
  wrapped.set(bytes, envelopeBytes);
  return wrapped;
}

/** Reverses {@link wrap}. Throws VERSION_TOO_OLD for a later version, and otherwise LOG_CORRUPT, naming the key. */
function unwrap(key: string, wrapped: Uint8Array): Uint8Array {
  const buffer = Buffer.from(wrapped.buffer, wrapped.byteOffset, wrapped.length);
  const bytes = buffer.subarray(envelopeBytes);
  if (buffer.length >= envelopeBytes && buffer.subarray(0, letters.length).equals(letters)) {
    const found = buffer.readUInt8(letters.length);
    const hasChecksum = buffer.readUInt32LE(magic.length) === crc32(bytes, crc32(key));
    if (hasChecksum && found === version) return bytes;
    if (!hasChecksum && found > version) requireSupported(`etcd key ${key} has format`, found, version);
  }
  throw notOurs(key, "its value was not written by Quipu, or is damaged");
}
