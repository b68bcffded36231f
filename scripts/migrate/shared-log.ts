/**
 * Reads the state that nodes of f026acd without a cell share in etcd or ZooKeeper: the newest snapshot, and the log above
 * it. Their directories are only caches of that.
 */
import { crc32 } from "node:zlib";
import { invalidConfiguration, QuipuError } from "@quipu/core";
import { sharedHomeIn } from "./old-data.ts";
import type { OldCode, OldMachine, OldService, OldServiceCode, OldShard } from "./old-types.ts";

export interface SharedLog {
  readonly shard: OldShard;
  /** Those that the service still has. */
  readonly records: readonly Uint8Array[];
  /** Rejects if a node has written since. */
  readonly requireUnchanged: () => Promise<void>;
}

interface Contents {
  readonly records: ReadonlyMap<number, Uint8Array>;
  /** The last position that was written. */
  readonly end: number;
}

/** `directory` is a copy of the data directory of any node. The old build's variables give the login and the certificates. */
export async function readSharedLog(code: OldCode, directory: string, endpoints: string): Promise<SharedLog> {
  const home = sharedHomeIn(directory);
  const variable = (name: string): string | undefined =>
    process.env[`QUIPU_${name.toUpperCase().replaceAll("-", "_")}`];
  const given = code.readServiceSettings((name) => (name === "endpoints" ? endpoints : variable(name)));
  const settings = { ...given, prefix: home.prefix, etcd: { compactAfterMs: 0 } };
  const { clock } = code.nodePorts(() => undefined);
  const log = { info: () => undefined, warn: () => undefined };
  const notThere = invalidConfiguration(`${home.engine} at ${endpoints} lacks this node's log. Check --endpoints`);
  preventMarks(code, notThere);

  const read = async <Result>(use: (contents: Contents, service: OldService) => Promise<Result>): Promise<Result> => {
    const services = new code.ServiceEngines({ settings, engine: home.engine, clock, log });
    try {
      const service = await services.service(home.engine);
      const [nodes, chain] = [await service.registers.get("fronts"), await service.registers.get("chain/0")];
      if (nodes === undefined || chain === undefined || !Buffer.from(nodes.value).includes(home.log)) throw notThere;
      const records = new Map<number, Uint8Array>();
      let end = 0;
      for (const segment of code.decodeChain("chain/0", chain.version, chain.value).segments) {
        const name = (JSON.parse(segment.parameters) as { readonly log: string }).log;
        // The endpoints in the chain may be outdated, but a switch may also have led to another service.
        const opened = await service.openLog(name).catch(async () => (await services.serviceOf(segment)).openLog(name));
        const { firstBatch, nextBatch, tail } = await opened.head();
        end = segment.base + tail - 2;
        for (let number = firstBatch; number < nextBatch;) {
          const batches = await opened.read(number, 1024 * 1024);
          if (batches.length === 0) throw incomplete(`batch ${number} of the log ${name} is missing`);
          number += batches.length;
          for (const batch of batches.map((bytes) => code.decodeBatch(bytes, code.checksumSeed(name))))
            batch.records.forEach((record, at) => records.set(segment.base - 1 + batch.first + at, record));
        }
      }
      return await use({ records, end }, service);
    } finally {
      await services.close();
    }
  };

  return await read(async ({ records, end }, service) => {
    if ([...records.values()].some((record) => code.readRecordId(record) === undefined))
      throw invalidConfiguration("this log is not from commit f026acd. Migrate a backup that its build has created");
    const machine = await newestSnapshot(code, service, clock);
    for (let position = machine.appliedLsn + 1; position <= end; position++) {
      const record = records.get(position);
      if (record === undefined) throw incomplete(`record ${position} is missing`);
      machine.apply(position, record);
    }
    if ((await cachedPosition(code, directory)) > end) throw incomplete("the data directory has later changes");
    const requireUnchanged = async (): Promise<void> => {
      if (await read((now) => Promise.resolve(now.end === end))) return;
      throw new QuipuError("DATA_DIRECTORY_IN_USE", "the log has grown meanwhile. Stop all nodes, and try again");
    };
    const shard = { shard: 0, machine, storedPosition: end, missing: undefined };
    return { shard, records: [...records.values()], requireUnchanged };
  });
}

/** The old clients mark an empty prefix as theirs, which is the only thing that they write while they read. */
function preventMarks({ EtcdClient: etcd, Client: zooKeeper }: OldServiceCode, refusal: Error): void {
  const { call } = etcd.prototype;
  etcd.prototype.call = function (kind, path, body) {
    const success = body.success?.filter((operation) => !("request_put" in operation));
    return call.call(this, kind, path, { ...body, success });
  };
  zooKeeper.prototype.transactSurely = zooKeeper.prototype.createSurely = () => Promise.reject(refusal);
}

/** Resolves to an empty machine if no snapshot was published yet. */
async function newestSnapshot(code: OldCode, { blobs }: OldService, clock: object): Promise<OldMachine> {
  const machine = new code.CounterMachine({});
  const repository = new code.SnapshotRepository({ blobs, prefix: "snapshot/0/", clock });
  const newest = await repository.newest(0);
  if (newest === undefined) return machine;
  const { id, manifest } = newest;
  const bytes = new Uint8Array(manifest.totalBytes);
  for (let offset = 0; offset < bytes.length; offset += manifest.chunkBytes)
    bytes.set((await repository.chunk(id, manifest, offset)) ?? [], offset);
  if (crc32(bytes) !== manifest.checksum) throw incomplete(`the snapshot ${id} is damaged`);
  await code.loadSnapshot({ ...manifest, bytes }, machine, { clock, settings: { entriesPerSlice: 10_000 } });
  return machine;
}

async function cachedPosition(code: OldCode, directory: string): Promise<number> {
  const data = await code.takeDataDirectory(directory);
  try {
    const machine = new code.CounterMachine({});
    await code.loadMachine(data.store, machine);
    return machine.appliedLsn;
  } finally {
    await data.release();
  }
}

function incomplete(what: string): QuipuError {
  const next = "Stop all nodes, and check that --endpoints doesn't name an outdated copy";
  return new QuipuError("LOG_CORRUPT", `the service lacks a part of the data: ${what}. ${next}`);
}
