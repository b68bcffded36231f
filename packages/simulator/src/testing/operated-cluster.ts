/**
 * A test cluster whose nodes have their control plane, as in a server: they bootstrap and join by themselves, take the
 * requests of operators, and keep links only to registered nodes. Host 1 is named n1, and so on. The planner is off by default.
 */
import {
  CapacityWatch,
  type ClusterMember,
  type ClusterNodeOptions,
  type ClusterRequest,
  type ControlPlane,
  type ExposurePort,
  Evicted,
  type DatastoreMember,
  NodeAssembly,
  defaultPlannerSettings,
  type PlannerSettings,
} from "@quipu/cluster";
import {
  Beats,
  type Clock,
  type Network,
  type PeerLinks,
  type PeerLinksOptions,
  QuipuError,
  SeededRandom,
} from "@quipu/core";
import { ControllerMonitor, WriteGate } from "@quipu/shard";
import { addressOf, nameOf, PeerPorts } from "../cluster/peer-ports.ts";
import type { ProcessIncarnation } from "../scheduler.ts";
import { clockOfProcess } from "./clocks.ts";
import { PlacedCluster } from "./placed-cluster.ts";
import type { TestHost } from "./test-cluster.ts";

const nowhere = { host: "0.0.0.0", port: 0 };
const endpoints = { resp: nowhere, http: nowhere, cluster: nowhere };
const usage = { busyPercent: 0, memoryMebibytes: 100, memoryMebibytesMax: 1_024 };

export class OperatedCluster extends PlacedCluster {
  /** What the nodes have said that they wait for, oldest first. */
  readonly waits: string[] = [];
  /** The addresses in `--join` of the nodes that start from now on, as host numbers. */
  joinsThrough: readonly number[] = [1];
  /** True if the nodes that start from now on run the planner. */
  plans = false;
  plannerSettings: PlannerSettings = defaultPlannerSettings;
  /** True if the nodes that start from now on refuse clients as a server does, for example while they stand aside. */
  hasGates = false;
  /** Returns the use of a host's memory and disk, in percent of 1 GiB. If it is set, nodes with gates watch them. */
  useOf: ((host: number) => { readonly memory?: number; readonly disk?: number }) | undefined;
  /** The memory of the hosts that have more or less than 1 GiB. */
  readonly mebibytesByHost: Map<number, number> = new Map();
  /** The highest feature level of the next process on a host, if it imitates an older version. */
  readonly featureLevelsByHost: Map<number, number> = new Map();
  /** What the next process on a host exposes to the network. */
  readonly exposuresByHost: Map<number, ExposurePort> = new Map();
  /** Gives the next processes the beats of a server. Otherwise a periodic timer is as exact as any other. */
  hasBeats = false;
  /** The time by which the wall clock of the next process on a host is ahead. */
  readonly aheadMsByHost: Map<number, number> = new Map();
  /** False for two hosts that have no link, so that neither frames nor control messages pass. */
  connects: (from: number, to: number) => boolean = () => true;
  /** The monitor of the nodes that start from now on. By default, each has its own. */
  monitor: ControllerMonitor | undefined;
  readonly #initialMembers: readonly number[];
  readonly #processes = new Map<
    number,
    { readonly assembly: NodeAssembly; readonly incarnation: ProcessIncarnation }
  >();
  readonly #ports: PeerPorts;
  #starts = 0;

  constructor(hosts: number, options: Partial<ClusterNodeOptions> = {}, initialMembers: number = hosts) {
    super(hosts, { shards: 2, ...options }, initialMembers);
    this.#initialMembers = this.hosts.slice(0, initialMembers).map(({ number }) => number);
    const { clock } = this;
    this.#ports = new PeerPorts(
      {
        get nowUs() {
          return clock.monotonicMs() * 1_000;
        },
        schedule: (delayUs, incarnation, action) =>
          clockOfProcess(clock, incarnation ?? { alive: true }).setTimer(delayUs / 1_000, action),
      },
      {
        port: (node, _incarnation, _beforeSend, linked) => this.#linkedNetwork(node, linked),
        controlDelaysUs: (from, to) => (this.#isCut(from, to) ? [] : [1_000]),
        roundTripUs: () => 2_000,
        isCutBetween: (from, to) => this.#isCut(from, to),
      },
    );
  }

  /** Starts a node, and resolves when it serves. Hosts have to join in their order, so that host 4 becomes node 4. */
  override start(number: number): Promise<void> {
    const started = this.#start(number);
    started.catch(() => undefined);
    return started;
  }

  /** Starts the initial members, and waits until they serve and know each other. */
  override async startAll(): Promise<void> {
    await this.result(Promise.all(this.#initialMembers.map((number) => this.start(number))));
    await this.until(() => this.#initialMembers.every((number) => this.host(number).up.topology?.registry));
  }

  override crash(number: number): void {
    this.#end(number);
    super.crash(number);
  }

  /** Tells the other nodes that this one will stop soon, as a server does after SIGTERM. */
  giveNotice(number: number): void {
    this.control(number).announce(endpoints, "stopping");
  }

  override async stop(number: number): Promise<void> {
    const control = this.control(number);
    control.close();
    await super.stop(number);
    const { datastore } = control.startMode;
    if (datastore !== undefined) await this.result(datastore.close());
    this.#end(number);
  }

  /** Sends an operator's request to a node. Resolves to the text of the answer, or to the error as `CODE: message`. */
  async request(through: number, request: ClusterRequest): Promise<string> {
    const control = this.control(through);
    try {
      return (await control.operate(request)).text;
    } catch (error) {
      if (error instanceof QuipuError) return `${error.code}: ${error.message}`;
      throw error;
    }
  }

  /** Like {@link request}, and runs the cluster until the answer has come. */
  operate(through: number, request: ClusterRequest): Promise<string | undefined> {
    return this.result(this.request(through, request));
  }

  async #start(number: number): Promise<void> {
    const host = this.host(number);
    const incarnation = { alive: true };
    const aheadMs = this.aheadMsByHost.get(number) ?? 0;
    const clock = { ...this.clockOf(number, incarnation), wallMs: () => this.clock.wallMs() + aheadMs };
    const isInitial = this.#initialMembers.includes(number);
    const gate = this.hasGates ? { gate: new WriteGate() } : {};
    const monitor = this.monitor ?? new ControllerMonitor(clock, () => undefined);
    const featureLevelMax = this.featureLevelsByHost.get(number);
    const assembly = new NodeAssembly({
      ...gate,
      featureLevelMax,
      exposure: this.exposuresByHost.get(number),
      wasEvicted: host.fatal.at(-1) instanceof Evicted,
      cluster: {
        listen: addressOf(number),
        name: this.nameOf(number),
        peers: new Map(isInitial ? this.#initialMembers.map((each) => [nameOf(each), addressOf(each)]) : []),
        join: isInitial ? [] : this.joinsThrough.map(addressOf),
        advertise: undefined,
        labels: [],
      },
      clock,
      random: new SeededRandom(1_000 + this.#starts++),
      // The control plane logs an error only for a bug.
      log: { info: () => undefined, warn: () => undefined, error: (fields) => void host.fatal.push(fields) },
      machine: {
        openLinks: (options) => Promise.resolve(this.openLinks(number, incarnation, options)),
        ownHosts: () => [],
        measure: () => usage,
        cpuMs: () => 0,
      },
      monitor,
      shards: undefined,
      paces: { reportMs: 500, planner: { listenMs: this.plans ? 500 : Infinity } },
      plannerSettings: this.plannerSettings,
      version: "test",
      hasLostFiles: () => false,
      onWaiting: (text) => this.waits.push(text),
      onFatal: (error) => host.fatal.push(error),
    });
    const { control } = assembly;
    this.#processes.set(number, { assembly, incarnation });
    if (gate.gate !== undefined && this.useOf !== undefined)
      this.#watchCapacity(number, control, gate.gate, { clock, monitor });
    await assembly.connect(this.diskWithPeers(host));
    control.announce(endpoints, "unready");
    await this.enter(assembly, host);
    const own = { ...gate, clock, monitor, featureLevelMax };
    await super.start(number, false, own, (options) => assembly.createNode(options));
    control.announce(endpoints, "ready");
  }

  #watchCapacity(
    number: number,
    { dropOut }: ControlPlane,
    gate: WriteGate,
    ports: { clock: Clock; monitor: ControllerMonitor },
  ): void {
    const [bytes, nothing] = [2 ** 30, (): void => undefined];
    const read = async () => {
      const { memory = 10, disk = 10 } = this.useOf?.(number) ?? {};
      const memoryBytes = (this.mebibytesByHost.get(number) ?? 1_024) * 2 ** 20;
      const ofMemory = { memoryBytes, residentBytes: 0, heapBytes: memory, heapBytesMax: (100 * memoryBytes) / bytes };
      return { ...ofMemory, diskBytes: bytes, freeDiskBytes: (bytes * (100 - disk)) / 100 };
    };
    const log = { info: nothing, warn: nothing, error: nothing };
    void new CapacityWatch({ ...ports, gate, log, read, isSpared: (...use) => dropOut.check(...use) }).check();
  }

  /** The control plane of a running node. */
  control(number: number): ControlPlane {
    const control = this.#processes.get(number)?.assembly.control;
    if (control === undefined) throw new Error(`node ${number} is down`);
    return control;
  }

  protected clockOf(number: number, incarnation: ProcessIncarnation): Clock {
    const clock = clockOfProcess(this.clock, incarnation);
    if (!this.hasBeats) return clock;
    const isResting = (): boolean => this.host(number).node?.monitor?.activity.isResting === true;
    // The ticks of no two neighbors fall on the same moment.
    const beats = new Beats(clock, (end) => (20 + 105 * number) % end, isResting);
    return {
      ...clock,
      setTimer: (delayMs, callback, kind) => (kind === "periodic" ? beats : clock).setTimer(delayMs, callback),
    };
  }

  protected openLinks(number: number, incarnation: ProcessIncarnation, options: PeerLinksOptions): PeerLinks {
    return this.#ports.open({ node: number, incarnation, beforeSend: () => undefined }, options);
  }

  protected diskWithPeers(host: TestHost): TestHost["disk"] | undefined {
    return host.disk;
  }

  protected enter(assembly: NodeAssembly, host: TestHost): Promise<ClusterMember | DatastoreMember> {
    return assembly.enter(host.disk, host.store);
  }

  /** Returns the value of `--name` for a host. */
  protected nameOf(number: number): string | undefined {
    return nameOf(number);
  }

  #end(number: number): void {
    const process = this.#processes.get(number);
    if (process !== undefined) process.incarnation.alive = false;
    this.#processes.delete(number);
    this.#ports.changed();
  }

  #isCut(from: number, to: number): boolean {
    return this.host(from).isCut || this.host(to).isCut || !this.connects(from, to);
  }

  /** Returns the network of a node, restricted to the nodes to which it has a link. */
  #linkedNetwork(number: number, linked: ReadonlySet<number>): Network {
    const network = this.network(this.host(number));
    const isLinked = (member: number): boolean => linked.has(this.listener(member)?.number ?? 0);
    return {
      ...network,
      peers: () => network.peers().filter(isLinked),
      send: (to, frame) => {
        if (isLinked(to)) network.send(to, frame);
      },
    };
  }
}
