/**
 * What is kept beside a cell while clients transfer money in it: backups, and another cell that follows it. Whatever is restored from them must
 * be the state at one moment.
 */
import type { RestoredMachine, StoredBackup } from "@quipu/cluster";
import { SeededRandom } from "@quipu/core";
import type { CounterMachine } from "@quipu/counters";
import { SimulatedClock, WallClock } from "../clock.ts";
import type { Asker } from "../transactions/asker.ts";
import type { BankWorkload } from "../transactions/bank.ts";
import { backUp, restored } from "./backups.ts";
import type { LoadOptions } from "./load.ts";
import { ReplicaCell } from "./replica-cell.ts";

/** Between two backups, and two replica cells. */
const pauseUs = 100_000;
const backupUsMax = 3_000_000;
const followUsMax = 2_000_000;
/** Any: runs without copies are what they would be if there were none. */
const backupSeed = 0xbac1;
const replicaSeed = 0xf011;

export interface SecondCopiesOptions extends LoadOptions {
  readonly asker: Asker;
  readonly bank: BankWorkload;
  readonly isOver: () => boolean;
  /** Undefined: no shard has the account. */
  readonly balanceIn: (shards: readonly CounterMachine[], key: Uint8Array) => number | undefined;
}

type CheckSum = ReturnType<BankWorkload["beginAudit"]>;

export class SecondCopies {
  readonly #options: SecondCopiesOptions;

  constructor(options: SecondCopiesOptions) {
    this.#options = options;
  }

  /** One backup after another. */
  async backUp(): Promise<void> {
    const { bank, mutations, seed } = this.#options;
    const random = new SeededRandom(seed ^ backupSeed);
    while (await this.#goesOn()) {
      const checkSum = bank.beginAudit();
      const backup = await this.#backup(random);
      if (backup === undefined) continue;
      this.#check(await restored(backup, mutations.backup), checkSum, "a restored backup");
      this.#options.trace.add("a backup was restored");
    }
  }

  /** One replica cell after another: each follows for a while, and takes over. */
  async follow(): Promise<void> {
    const { bank, hosts, mutations, scheduler, seed, asker, guard, trace } = this.#options;
    const random = new SeededRandom(seed ^ replicaSeed);
    const clock = new SimulatedClock(scheduler, new WallClock(scheduler), { alive: true }, random, 1);
    const onBug = (error: unknown): void =>
      guard(() => {
        throw error;
      });
    while (await this.#goesOn()) {
      const checkSum = bank.beginAudit();
      const backup = await this.#backup(random);
      if (backup === undefined) continue;
      const mutation = mutations.backup;
      const replica = await ReplicaCell.start({ hosts, random, clock, backup, mutation }, onBug);
      await asker.pause(followUsMax);
      if (random.chance(1, 2)) await replica.cutOffDuring(asker.pause(followUsMax));
      guard(() => replica.checkMoment());
      const checkAll = bank.beginAudit();
      if (random.chance(1, 2)) {
        const all = await replica.takeOverAll();
        if (all === undefined) continue;
        this.#check(all, checkAll, "a cell that took over in order");
      } else this.#check(await replica.takeOver(), checkSum, "a cell that took over from a lost one");
      trace.add("another cell took over");
    }
  }

  async #goesOn(): Promise<boolean> {
    const { asker, bank, wanted, isOver } = this.#options;
    do await asker.pause(pauseUs);
    while (!bank.isOpen && wanted() === "new" && !isOver());
    return wanted() === "new" && !isOver();
  }

  /** Undefined: a node that was asked has died, say, and the answer never comes. */
  #backup(random: SeededRandom): Promise<StoredBackup | undefined> {
    const { hosts, mutations, asker } = this.#options;
    const late = asker.pause(backupUsMax).then(() => undefined);
    return Promise.race([backUp(hosts, random, mutations.backup), late]);
  }

  #check(shards: readonly RestoredMachine[], checkSum: CheckSum, who: string): void {
    const { bank, balanceIn, guard } = this.#options;
    const machines = shards.map(({ machine }) => machine);
    const balances = bank.accounts.map((key) => balanceIn(machines, key) ?? 0);
    guard(() => checkSum(balances, who));
  }
}
