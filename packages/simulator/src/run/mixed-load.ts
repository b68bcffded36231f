/**
 * Clients that mix the workloads of ../workloads: for each turn, a client draws one of those that the run has. Backups,
 * a standby cluster and readers of events run beside them.
 */
import { type CounterMachine, version2Level } from "@quipu/state";
import type { Load, LoadOptions } from "../cluster/load.ts";
import type { WorkloadName } from "../cluster/swarm.ts";
import { Restores } from "../copies/restores.ts";
import { Standbys } from "../copies/standbys.ts";
import { check } from "../failure.ts";
import type { ProcessIncarnation } from "../scheduler.ts";
import { Asker } from "../workloads/asker.ts";
import { BankWorkload } from "../workloads/bank.ts";
import { bookRules, BookWorkload } from "../workloads/books.ts";
import { budgetRules, BudgetWorkload } from "../workloads/budgets.ts";
import { CollectionWorkload } from "../workloads/collections.ts";
import { ChannelWorkload } from "../workloads/channels.ts";
import { LeaseWorkload } from "../workloads/leases.ts";
import { LockWorkload } from "../workloads/locks.ts";
import { PassWorkload } from "../workloads/passes.ts";
import { PipelineWorkload } from "../workloads/pipelines.ts";
import { QuotaWorkload } from "../workloads/quotas.ts";
import { RegisterWorkload } from "../workloads/registers.ts";
import { RenameWorkload } from "../workloads/renames.ts";
import { RepeatWorkload } from "../workloads/repeats.ts";
import { SaleWorkload } from "../workloads/sale.ts";
import { ScanWorkload } from "../workloads/scans.ts";
import { ScriptWorkload } from "../workloads/scripts.ts";
import { SdkWorkload } from "../workloads/sdk.ts";
import { TallyWorkload } from "../workloads/tallies.ts";
import { UserWorkload } from "../workloads/users.ts";
import { type MixedWorkload, numberOf, type ReadState, type WorkloadOptions } from "../workloads/workload.ts";

/**
 * The virtual time after which clients stop; `eventsMax` limits the events. A cross-shard transaction causes many
 * events, and another seed finds more than a longer run.
 */
const usMax = 12_000_000;
const eventsMax = 40_000;
/** In runs with shortages, the longest wait for a turn. Otherwise all clients would soon wait for room, and do nothing. */
const turnUsMax = 3_000_000;
const eventReaders = 2;
const resolveUsMax = 60_000;

const workloadOf: Readonly<Record<WorkloadName, (options: WorkloadOptions, load: LoadOptions) => MixedWorkload>> = {
  bank: (options, { swarm }) => new BankWorkload(options, swarm.accounts, swarm.workloads.includes("scripts")),
  sale: (options) => new SaleWorkload(options),
  registers: (options, { swarm }) => new RegisterWorkload(options, swarm.registers),
  tallies: (options) => new TallyWorkload(options),
  locks: (options) => new LockWorkload(options),
  scripts: (options, load) => new ScriptWorkload(options, load),
  hashes: (options, { swarm }) => new CollectionWorkload(options, swarm, "hash"),
  sets: (options, { swarm }) => new CollectionWorkload(options, swarm, "set"),
  quotas: (options, { swarm }) =>
    new QuotaWorkload(options, (change) => [
      ...(swarm.workloads.includes("budgets") ? budgetRules : []),
      ...(swarm.workloads.includes("books") ? bookRules(change) : []),
    ]),
  books: (options, { histories }) =>
    new BookWorkload(
      options,
      () => histories.filter((each) => each.lastLsn > 0 && !each.isMerged).map(({ logTimeMs }) => logTimeMs),
      () => histories.some(({ featureLevel }) => featureLevel >= version2Level),
    ),
  budgets: (options, { histories }) =>
    new BudgetWorkload(options, () => Math.max(...histories.map(({ logTimeMs }) => logTimeMs))),
  passes: (options, load) => new PassWorkload(options, load),
  leases: (options, load) => new LeaseWorkload(options, load),
  renames: (options) => new RenameWorkload(options),
  repeats: (options) => new RepeatWorkload(options),
  users: (options) => new UserWorkload(options),
  pipelines: (options, { swarm }) => new PipelineWorkload(options, swarm.workloads.includes("scripts")),
  scans: (options) => new ScanWorkload(options),
  channels: (options, { hosts }) => new ChannelWorkload(options, hosts),
  sdk: (options, load) => new SdkWorkload(options, load),
};

export class MixedLoad implements Load {
  readonly #options: LoadOptions;
  readonly #asker: Asker;
  readonly #workloads: readonly MixedWorkload[];
  /** The workloads whose keys are prepared, and which have not finished. */
  readonly #open: MixedWorkload[] = [];
  /** The client tasks in progress. */
  readonly #tasks = new Set<{ name: string }>();
  readonly #restores: Restores;
  /** The log time at which the clients had finished. */
  #finishedMs = Infinity;
  #goesLeft: number;

  constructor(options: LoadOptions) {
    this.#options = options;
    const { split, swarm, scheduler, effects } = options;
    this.#asker = new Asker(options);
    const isOver = (): boolean => this.#isOver();
    const shared = { asker: this.#asker, effects, nowUs: () => scheduler.nowUs, isOver };
    this.#workloads = swarm.workloads.map((name) => workloadOf[name]({ ...shared, random: split() }, options));
    this.#goesLeft = swarm.goes;
    this.#restores = new Restores({ ...options, asker: this.#asker, workloads: this.#workloads, isOver });
  }

  get progress(): number {
    const { scheduler, swarm } = this.#options;
    // New nodes need seconds to take over from those that were lost.
    const us = swarm.isInDatastore ? 2 * usMax : usMax;
    return Math.max(1 - this.#goesLeft / swarm.goes, scheduler.nowUs / us, scheduler.events / eventsMax);
  }

  /** True once clients start no new requests. In a growing cluster, they continue until the faults end. */
  #isOver(): boolean {
    const { wanted, swarm } = this.#options;
    return wanted() !== "new" || (this.progress >= 1 && !swarm.grows);
  }

  get isResolved(): boolean {
    return this.#tasks.size === 0;
  }

  get waiting(): string {
    return `waiting: ${[...this.#tasks].map(({ name }) => name).join(", ")}; ${this.#asker.waiting}`;
  }

  start(): void {
    const { swarm, hosts } = this.#options;
    for (const workload of this.#workloads) {
      this.#run("opening", async () => {
        await workload.open?.();
        this.#open.push(workload);
        // These wait for a change of the rules. Faults often delay that until the clients have stopped.
        if ([BookWorkload, BudgetWorkload, PassWorkload, LeaseWorkload].some((late) => workload instanceof late))
          await workload.step();
      });
      if (workload instanceof BankWorkload) this.#startCopies(workload);
      if (workload instanceof ChannelWorkload)
        for (const isPrefix of [false, true]) this.#run("subscriber", () => workload.listen(isPrefix));
      if (!(workload instanceof ScriptWorkload)) continue;
      for (let reader = 0; reader < eventReaders; reader++)
        this.#run("events", () => workload.follow(hosts, swarm.merges > 0));
    }
    if (swarm.resolvesTransactions) this.#run("operator", () => this.#resolveTransactions());
    for (let client = 0; client < swarm.clients; client++) this.#run("client", () => this.#client());
  }

  finish(): void {
    this.#finishedMs = this.#restores.logTimeMs;
    for (const workload of this.#open.splice(0)) {
      if (workload.finish !== undefined) this.#run("last requests", async () => await workload.finish?.());
    }
  }

  #startCopies(bank: BankWorkload): void {
    const { swarm, archive, service } = this.#options;
    const options = { ...this.#options, asker: this.#asker, workloads: this.#workloads, isOver: () => this.#isOver() };
    if (swarm.backsUp) this.#run("backup", () => this.#restores.backUp(bank));
    if (swarm.backsUp && swarm.isInDatastore && !swarm.losesBatches && service !== undefined)
      this.#run("dump", () => this.#restores.dump(service, bank));
    if (archive !== undefined) this.#run("archive", () => this.#restores.watchArchive(archive, bank));
    if (swarm.isFollowed) this.#run("standby", () => new Standbys(options, bank).run());
  }

  #run(name: string, action: () => Promise<void>): void {
    const task = { name };
    this.#tasks.add(task);
    action().then(() => this.#tasks.delete(task), this.#options.fail);
  }

  async #client(): Promise<void> {
    const { swarm, random } = this.#options;
    while (!this.#isOver()) {
      const workload = this.#open[random.below(Math.max(1, this.#open.length))];
      // Turns count only while a node serves, or a workload that has nothing to do yet would use them up.
      if (workload !== undefined && this.#options.hosts.some(({ isReachable }) => isReachable)) {
        this.#goesLeft -= 1;
        const step = workload.step();
        if (swarm.shortages > 0) this.#run("turn", () => step);
        await (swarm.shortages > 0 ? Promise.race([step, this.#asker.pause(turnUsMax)]) : step);
      }
      await this.#asker.pause(2 * swarm.thinkUs);
    }
  }

  /** Ends the oldest transaction that some node knows, again and again. Its coordinator is usually still at work. */
  async #resolveTransactions(): Promise<void> {
    while (!this.#isOver()) {
      await this.#asker.administer(async ({ transactions }) => {
        const [oldest] = transactions?.list(1) ?? [];
        if (transactions === undefined || oldest === undefined) return;
        await transactions.resolve(oldest.id);
        if (oldest.state === "prepared") this.#options.effects.count("operator resolved a transaction");
      });
      await this.#asker.pause(resolveUsMax);
    }
  }

  afterEvent(): void {}

  disconnected(incarnation: ProcessIncarnation): void {
    this.#asker.lost(incarnation);
    for (const workload of this.#workloads) workload.disconnected?.(incarnation);
  }

  /** Checks nothing: a lost acknowledged write shows in the final state. */
  checkRecovered(): void {}

  isQuiet(machines: readonly CounterMachine[]): boolean {
    return machines.every((machine) => [...machine.transactions].length === 0 && machine.statistics.holdEntries === 0);
  }

  checkStates(machines: readonly (CounterMachine | undefined)[]): void {
    const { archive, epilogue } = this.#options;
    this.#checkStates(machines, (key) => this.#asker.shardOf(key));
    if (archive === undefined) return;
    epilogue.add("the restore of the archive", () =>
      this.#restores.restoreAll(archive, this.#finishedMs, (node) => this.#checkStates(node.machines, node.shardOf)),
    );
    if (!archive.isWhole) return;
    const bank = this.#workloads.find((workload) => workload instanceof BankWorkload);
    const valueOf = (key: Uint8Array): number =>
      numberOf(machines[this.#asker.shardOf(key)]?.read({ type: "get", database: 0, key }));
    const balances = new Map(bank?.accounts.map((key) => [key, valueOf(key)]));
    epilogue.add("the histories of accounts", () => this.#restores.checkHistories(archive, balances));
  }

  #checkStates(machines: readonly (CounterMachine | undefined)[], shardOf: (key: Uint8Array) => number): void {
    const read: ReadState = (operation) => {
      const shard = shardOf(operation.key);
      const machine = machines[shard];
      check(machine !== undefined, "placement", () => `no node has shard ${shard}`);
      return machine.read(operation);
    };
    const present = machines.filter((machine) => machine !== undefined);
    for (const workload of this.#workloads) workload.checkState?.(read, present);
  }

  checkOrder(): void {
    // A run that ends because all nodes refuse their log leaves outcomes unknown.
    if (this.isResolved) for (const workload of this.#workloads) workload.checkHistory?.();
  }
}
