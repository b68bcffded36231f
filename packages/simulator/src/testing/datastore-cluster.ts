/**
 * A test cluster in a model of a datastore. Each start on a host makes a new node, so hosts and node numbers agree only
 * until the first restart.
 */
import type { ClusterNodeOptions, NodeAssembly, DatastoreMember } from "@quipu/cluster";
import { nodeOf } from "@quipu/consensus";
import { SeededRandom } from "@quipu/core";
import { type ExternalService, LogRewound, type MarkStore } from "@quipu/log";
import { modelHash } from "../external/model-hash.ts";
import { ModelEnsemble } from "../external/model-service.ts";
import { OperatedCluster } from "./operated-cluster.ts";
import type { TestHost } from "./test-cluster.ts";

const settings = {
  checkpoints: { intervalMs: 500 },
  publisher: { logRecordsMin: 5, checkIntervalMs: 100 },
  merges: { keepMs: 500 },
};

export class DatastoreCluster extends OperatedCluster {
  datastore: ModelEnsemble = new ModelEnsemble({
    clock: this.clock,
    random: new SeededRandom(7),
    faults: { delayMsMax: 1 },
  });
  /** The memory of the nodes that start from now on. */
  memoryBytes: number = 2 ** 30;
  /** Replaces `memoryBytes` for these hosts, even while they run. */
  readonly memoryBytesByHost: Map<number, number> = new Map();
  /** The values of `--name`, by host. */
  readonly names: Map<number, string> = new Map();
  /** The lines of `--cluster-secret-file` for the nodes that start from now on. */
  secrets: readonly string[] | undefined;
  /** The secrets of the running nodes. Changing one is like changing its file. */
  readonly secretsByHost: Map<number, { values: readonly string[] }> = new Map();
  /** The marks in the data directories of these hosts. */
  readonly marksByHost: Map<number, MarkStore> = new Map();
  /** The `--init` of the nodes that start from now on. */
  mayFound: boolean = true;
  /** Wraps the connections of the nodes that start from now on, for example to hold their requests. */
  wrap: (service: ExternalService, host: number) => ExternalService = (service) => service;
  readonly #services = new Map<number, ExternalService>();

  constructor(hosts: number, options: Partial<ClusterNodeOptions> = {}) {
    super(hosts, { shards: 1, settings, ...options }, 0);
  }

  /** Starts these hosts one after another, each when the one before serves. */
  async startEach(...hosts: readonly number[]): Promise<void> {
    for (const host of hosts) await this.result(this.start(host));
  }

  /** Kills the processes, and deletes their directories. */
  lose(...hosts: readonly number[]): void {
    for (const host of hosts) {
      this.crash(host);
      this.host(host).wipe();
    }
  }

  override crash(number: number): void {
    void this.#services.get(number)?.close();
    super.crash(number);
  }

  /** Returns the number of the node that runs on a host. */
  nodeOn(host: number): number {
    return nodeOf(this.host(host).up.member);
  }

  /** Returns the names of the cluster's nodes, as a host knows them. */
  registered(host: number): readonly string[] {
    return this.host(host).up.topology?.registry?.nodes.map(({ name }) => name) ?? [];
  }

  protected override diskWithPeers(): undefined {
    return undefined;
  }

  protected override enter(assembly: NodeAssembly, { number, disk, store, fatal }: TestHost): Promise<DatastoreMember> {
    const marks = this.marksByHost.get(number);
    const service = this.datastore.connect(marks);
    this.#services.set(number, service);
    const atStartBytes = this.memoryBytes;
    const memoryBytes = (): number => this.memoryBytesByHost.get(number) ?? atStartBytes;
    const { mayFound, secrets: values } = this;
    const secrets = values && { values };
    if (secrets !== undefined) this.secretsByHost.set(number, secrets);
    const own = { disk, store, memoryBytes, secrets, hash: modelHash, mayFound, settings: { checkpointRecords: 8 } };
    // The cluster itself ends a node after a rewind.
    const onDamage = (error: Error): void => void (error instanceof LogRewound || fatal.push(error));
    return assembly.enterDatastore({ service: this.wrap(service, number), ...own, engine: { onDamage, marks } });
  }

  protected override nameOf(number: number): string | undefined {
    return this.names.get(number);
  }
}
