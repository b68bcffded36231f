/** Clusters in model datastores, with the commands of an operator and the archives of their nodes. */
import { ClusterHandler, type ClusterNode, importCluster, type ImportOptions } from "@quipu/cluster";
import { clusterText, SeededRandom } from "@quipu/core";
import type { BlobStore, ExternalService } from "@quipu/log";
import { RecordingCaller } from "@quipu/shard/testing";
import { DatastoreCluster, ModelEnsemble, TestHost } from "@quipu/simulator/testing";
import type { Command } from "@quipu/state";
import {
  adoptCluster,
  type BackupLocation,
  NodeArchive,
  NodeBackupSource,
  RestoreChoice,
  type RestoreSelector,
  restoreStates,
  type StoredBackup,
} from "../src/mod.ts";
import { during } from "./memory-backup.ts";

export const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);
const quiet = { info: () => undefined, warn: () => undefined, error: () => undefined };

/** Each node runs on the datastore that `datastore` is at its start. All share one network. */
export class Site extends DatastoreCluster {
  readonly files: Map<string, Uint8Array> = new Map();
  readonly location: BackupLocation = {
    ...{ blobs: blobsIn(this.files), key: undefined, version: "test", clock: this.clock },
    ...{ random: new SeededRandom(3), compress: (chunk) => Promise.resolve(chunk) },
  };
  readonly #handlers = new WeakMap<ClusterNode, ClusterHandler>();
  #commands = 0;

  /** Returns an empty datastore. With a standby, its logs have chained checksums, as in PostgreSQL. */
  newDatastore(hasStandby = false): ModelEnsemble {
    return new ModelEnsemble({ clock: this.clock, random: new SeededRandom(8), faults: { delayMsMax: 1 }, hasStandby });
  }

  /** Returns what a command of the operator has. */
  connect(service: ExternalService = this.datastore.connect()): ImportOptions & Pick<TestHost, "store"> {
    const number = ++this.#commands;
    const own = { newCluster: 0xabc000 + number, random: new SeededRandom(500 + number), store: new TestHost(0).store };
    return { ...own, service, clock: this.clock, isStopped: () => false, onWaiting: () => undefined };
  }

  async beginRestore(
    backup: StoredBackup,
    service?: ExternalService,
    more: { shardCount?: number } = {},
  ): Promise<number> {
    const connection = this.connect(service);
    return await importCluster(connection, await restoreStates({ ...connection, backup, skip: 1_000, ...more }));
  }

  restore(backup: StoredBackup, more: { shardCount?: number } = {}): Promise<number> {
    return during(this, this.beginRestore(backup, undefined, more));
  }

  restoreArchive(selector: Pick<RestoreSelector, "at"> = {}): Promise<number> {
    const choice = new RestoreChoice(this.location, { from: "archive", ...selector });
    return during(
      this,
      choice.use(({ backup }) => this.beginRestore(backup)),
    );
  }

  beginAdoption(service?: ExternalService): ReturnType<typeof adoptCluster> {
    return adoptCluster({ ...this.connect(service), skip: 1_000 });
  }

  adopt(): ReturnType<typeof adoptCluster> {
    return during(this, this.beginAdoption());
  }

  /** Starts a node with its archive, as a server does. */
  async startArchiving(host: number): Promise<NodeArchive> {
    await this.startEach(host);
    const [{ up }, { clock }] = [this.host(host), this];
    const [inDatastore, shards] = [this.control(host).startMode.datastore?.member.archiving, up.openShards];
    if (inDatastore === undefined || shards === undefined) throw new Error(`node ${host} does not serve`);
    const [cluster, leads] = [clusterText(inDatastore.datastore.root.cluster), (shard: number) => up.leads(shard)];
    const logOf = (shard: number) => up.logOf(shard).log;
    const source = new NodeBackupSource({ cluster, shards, logOf, leads, clock });
    const blobs = blobsIn(this.files, () => this.host(host).node === up);
    return new NodeArchive({
      ...{ location: { ...this.location, blobs }, name: "archive", node: this.nodeOn(host), log: quiet },
      ...{ source, others: source, inDatastore, isLeading: () => leads(0), endMs: () => Infinity },
    });
  }

  routerOf(host: number): ClusterHandler["handler"] {
    const [node, { clock }] = [this.host(host).up, this];
    const router =
      this.#handlers.get(node) ?? new ClusterHandler({ node, clock, random: new SeededRandom(host), protocol: "two" });
    this.#handlers.set(node, router);
    return router.handler;
  }

  send(host: number, command: Command, caller: RecordingCaller = new RecordingCaller()): RecordingCaller {
    this.routerOf(host).submit(caller, 1, { type: "write", command });
    return caller;
  }

  async ask(host: number, command: Command): Promise<string> {
    const { replies } = this.send(host, command);
    await this.until(() => replies.length > 0);
    return (replies[0] as string).slice(2);
  }

  async addTo(host: number, key: string, times = 1): Promise<number> {
    let last = "";
    for (let time = 0; time < times; time++)
      last = await this.ask(host, { type: "add", database: 0, key: bytes(key), delta: 1 });
    return Number(last);
  }

  /** Resolves to the error with which a node ends, and removes it with its directory. */
  async ending(host: number): Promise<string> {
    const { fatal } = this.host(host);
    await this.until(() => fatal.length > 0, 40_000);
    this.lose(host);
    return String(fatal.splice(0)[0]);
  }
}

/** A dead process gets no answers, and changes nothing. */
function blobsIn(files: Map<string, Uint8Array>, isAlive = (): boolean => true): BlobStore {
  const ask = <Result>(action: () => Result): Promise<Result> =>
    new Promise((resolve) => void (isAlive() && resolve(action())));
  return {
    put: (name, content) => ask(() => void files.set(name, content.slice())),
    get: (name) => ask(() => files.get(name)),
    remove: (name) => ask(() => void files.delete(name)),
    list: (prefix) => ask(() => [...files.keys()].filter((name) => name.startsWith(prefix)).sort()),
  };
}

/** Returns a connection whose process dies when it has sent `count` writes of registers, blobs and whole logs. */
export function dyingAfter(service: ExternalService, count: number, onDeath: () => void): ExternalService {
  let left = count;
  const counted = (owner: object, name: string): void => {
    const write = Reflect.get(owner, name) as (...parameters: unknown[]) => Promise<unknown>;
    Reflect.set(owner, name, (...parameters: unknown[]) => {
      const result = write.apply(owner, parameters);
      if (--left === 0) void service.close().then(onDeath);
      return result;
    });
  };
  counted(service.registers, "compareAndSet");
  for (const name of ["put", "remove"]) counted(service.blobs, name);
  for (const name of ["createLog", "removeLog"]) counted(service, name);
  return service;
}
