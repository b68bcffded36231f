/**
 * Runs backups and standby clusters while clients transfer money in the cluster. Everything that is restored from them
 * must be the state at one moment.
 */
import type { RestoredMachine, StoredBackup } from "@quipu/backup";
import { SeededRandom } from "@quipu/core";
import { backUp, restored } from "../cluster/backups.ts";
import type { LoadOptions } from "../cluster/load.ts";
import { StandbyCluster } from "../cluster/standby-cluster.ts";
import { SimulatedClock, WallClock } from "../clock.ts";
import type { Asker } from "./asker.ts";
import type { BankWorkload } from "./bank.ts";
import { numberOf } from "./workload.ts";

/** The longest pause between two backups, or two standby clusters. */
const pauseUs = 100_000;
const backupUsMax = 3_000_000;
const followUsMax = 2_000_000;
/** The longest pause between two checks of a standby cluster. */
const lookUsMax = 20_000;
/** Arbitrary constants that derive separate random streams, so that the copies do not change other runs. */
const backupSeed = 0xbac1;
const replicaSeed = 0xf011;

export interface SecondCopiesOptions extends LoadOptions {
  readonly asker: Asker;
  readonly bank: BankWorkload;
  readonly isOver: () => boolean;
}

type CheckSum = ReturnType<BankWorkload["beginAudit"]>;

export class SecondCopies {
  readonly #options: SecondCopiesOptions;

  constructor(options: SecondCopiesOptions) {
    this.#options = options;
  }

  /** Takes, restores and checks one backup after another. */
  async backUp(): Promise<void> {
    const { bank, failpoints, seed } = this.#options;
    const random = new SeededRandom((seed ^ backupSeed) >>> 0);
    while (await this.#goesOn()) {
      const checkSum = bank.beginAudit();
      const backup = await this.#backup(random);
      if (backup === undefined) continue;
      this.#check(await restored(backup, failpoints.backup), checkSum, "a restored backup");
      this.#options.effects.count("backup restored");
    }
  }

  /** Runs one standby cluster after another. Each follows for a while, and is then promoted and checked. */
  async follow(): Promise<void> {
    const { bank, hosts, failpoints, scheduler, seed, asker, guard, effects } = this.#options;
    const random = new SeededRandom((seed ^ replicaSeed) >>> 0);
    const clock = new SimulatedClock(scheduler, new WallClock(scheduler), { alive: true }, random, 1);
    const onBug = (error: unknown): void =>
      guard(() => {
        throw error;
      });
    while (await this.#goesOn()) {
      const checkSum = bank.beginAudit();
      const backup = await this.#backup(random);
      if (backup === undefined) continue;
      const failpoint = failpoints.backup;
      const replica = await StandbyCluster.start({ hosts, random, clock, backup, failpoint }, onBug);
      for (let looks = random.below(followUsMax / lookUsMax); looks > 0; looks--) {
        await asker.pause(lookUsMax);
        guard(() => replica.checkMoment());
      }
      if (random.chance(1, 2)) await replica.cutOffDuring(asker.pause(followUsMax));
      guard(() => replica.checkMoment());
      const checkAll = bank.beginAudit();
      if (random.chance(1, 2)) {
        const all = await replica.takeOverAll();
        if (all === undefined) continue;
        this.#check(all, checkAll, "a cluster that took over in order");
      } else this.#check(await replica.takeOver(), checkSum, "a cluster that took over from a lost one");
      effects.count("standby took over");
    }
  }

  async #goesOn(): Promise<boolean> {
    const { asker, bank, isOver } = this.#options;
    do await asker.pause(pauseUs);
    while (!bank.isOpen && !isOver());
    return !isOver();
  }

  /** Takes a backup. Returns undefined if that fails or times out, for example because a node died. */
  #backup(random: SeededRandom): Promise<StoredBackup | undefined> {
    const { hosts, asker } = this.#options;
    const late = asker.pause(backupUsMax).then(() => undefined);
    return Promise.race([backUp(hosts, random), late]);
  }

  #check(shards: readonly RestoredMachine[], checkSum: CheckSum, who: string): void {
    const { bank, guard } = this.#options;
    // An account that is on two shards counts twice.
    const balances = bank.accounts.map((key) =>
      shards.reduce((sum, { machine }) => sum + numberOf(machine.read({ type: "get", database: 0, key })), 0),
    );
    guard(() => checkSum(balances, who));
  }
}
