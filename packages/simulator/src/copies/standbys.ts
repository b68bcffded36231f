/**
 * Runs one standby after another while clients transfer money. Each follows through all faults, is restarted and cut
 * off, and is then promoted, with power cuts. Its node must have the accounts of one moment, and keep its own changes.
 */
import type { StandbyFollower } from "@quipu/backup";
import { QuipuError, type Random, SeededRandom, sleep } from "@quipu/core";
import { keySlot, type ShardMap } from "@quipu/routing";
import { check } from "../failure.ts";
import { type Answer, CallbackCaller } from "../workloads/asker.ts";
import type { BankWorkload } from "../workloads/bank.ts";
import { type CopyOptions, copyRepeatedly } from "./restores.ts";
import type { SpareNode } from "./spare-machine.ts";
import { StandbyServer } from "./standby-server.ts";

/** The longest pause between two checks of a standby, and the most checks before its promotion. */
const lookUsMax = 20_000;
const looksMax = 200;
const looksPerRestart = 100;
const looksPerRead = 8;
/** The most checks after the clients have stopped, for a standby that has no state yet, or nodes that are down. */
const lateLooksMax = 600;
const cutOffUsMax = 1_000_000;
/** About the number of I/O operations from the request for a promotion until the node serves. */
const promotionOperations = 200;
const pollMs = 50;
/** An arbitrary constant that derives a separate random stream. */
const standbySeed = 0xf011;

export class Standbys {
  readonly #options: CopyOptions;
  readonly #bank: BankWorkload;
  readonly #random: Random;
  /** A run has at most one switchover: a late request to undo the first would break the promise of the second. */
  #maySwitchOver = true;

  constructor(options: CopyOptions, bank: BankWorkload) {
    this.#options = options;
    this.#bank = bank;
    this.#random = new SeededRandom((options.seed ^ standbySeed) >>> 0);
  }

  async run(): Promise<void> {
    const { epilogue, fail } = this.#options;
    await copyRepeatedly(this.#options, this.#bank, async () => {
      const server = new StandbyServer(this.#options, this.#random);
      let { least } = this.#bank;
      if (!(await this.#follow(server))) return server.machine.crash();
      if (this.#maySwitchOver && (await this.#areAllUpSoon())) least = (await this.#switchOver(server)) ?? least;
      else if (this.#random.chance(1, 2)) least = (await this.#catchUp(server)) ?? least;
      // For this standby, the primary cluster is lost now. The run need not wait for its timeouts.
      server.isCutOff = true;
      const tookOver = this.#takeOver(server, least).catch(fail);
      epilogue.add("the promotion of a standby", () => tookOver);
    });
  }

  /** Lets the standby follow for a while. Resolves to false if it gets no state in time. */
  async #follow(server: StandbyServer): Promise<boolean> {
    const { asker, isOver, swarm, effects, fail } = this.#options;
    const random = this.#random;
    let hasFollowed = false;
    const lastMaps = new WeakMap<StandbyFollower, ShardMap>();
    // A merge takes longer than most standbys follow.
    const awaitsMerge = (): boolean => swarm.merges > 0 && swarm.shards > 1 && effects.get("shards merged") === 0;
    const staysForMerge = awaitsMerge();
    let lateLooks = lateLooksMax;
    server.restart();
    for (let looks = random.below(looksMax); looks > 0 || !hasFollowed; looks--) {
      if (awaitsMerge()) looks = 2 + random.below(looksMax);
      else if (isOver() && ((hasFollowed && !staysForMerge) || lateLooks-- === 0)) break;
      if (!isOver() && random.chance(1, looksPerRestart)) server.restart();
      await asker.pause(lookUsMax);
      hasFollowed ||= server.standby?.follower !== undefined;
      checkMoment(server);
      const follower = server.standby?.follower;
      if (follower === undefined || swarm.merges === 0) continue;
      if (random.chance(1, looksPerRead)) this.#checkRead(follower).catch(fail);
      const { map } = follower;
      if (map.mergeCount > (lastMaps.get(follower) ?? map).mergeCount) effects.count("standby followed a merge");
      lastMaps.set(follower, map);
    }
    server.isCutOff = random.chance(1, 2) && !isOver();
    if (server.isCutOff) await asker.pause(cutOffUsMax);
    server.isCutOff = false;
    return hasFollowed;
  }

  /** Reads an account. The answer must not come from a shard that was frozen before the read. */
  async #checkRead(follower: StandbyFollower): Promise<void> {
    const { accounts } = this.#bank;
    const key = accounts[this.#random.below(accounts.length)] as Uint8Array;
    const wereFrozen = this.#options.histories.map(({ frozenEpoch }) => frozenEpoch !== undefined);
    const read = { type: "read", operation: { type: "get", database: 0, key } } as const;
    const answer = await new Promise<Answer>((resolve) =>
      follower.clientsHandler.submit(new CallbackCaller(resolve, undefined), 0, read),
    );
    const shard = follower.map.shardOf(keySlot(key));
    const text = (): string => `a standby has answered a read from the frozen shard ${shard}`;
    check(answer instanceof QuipuError || wereFrozen[shard] !== true, "merge", text);
  }

  /** Waits a while for every node, as a switchover needs them. They may still fail during it. */
  async #areAllUpSoon(): Promise<boolean> {
    const { hosts, asker } = this.#options;
    for (let looks = lateLooksMax; looks > 0; looks--) {
      if (hosts.every((host) => host.isRetired || (host.isReachable && !host.isPaused))) return true;
      await asker.pause(lookUsMax);
    }
    return false;
  }

  /** Has the standby store all changes, as a promotion does first. Resolves to the total that it then must have. */
  async #catchUp({ standby }: StandbyServer): Promise<number | undefined> {
    const { least } = this.#bank;
    return (await this.#succeeds(standby?.follower?.finish())) ? least : undefined;
  }

  /**
   * Promotes the standby while the primary cluster serves. If that succeeds, it resolves to the total that the primary
   * cluster has acknowledged by the time at which the new node serves.
   */
  async #switchOver(server: StandbyServer): Promise<number | undefined> {
    if (server.standby?.follower === undefined) return undefined;
    this.#maySwitchOver = false;
    const text = await server.standby.promote({ force: true }).catch((error: unknown) => this.#refused(error));
    const isComplete = text?.includes("every write up to now") === true;
    if (isComplete) {
      await served(server);
      this.#options.effects.count("standby switched over");
    }
    this.#keepPrimaryOpen();
    return isComplete ? this.#bank.least : undefined;
  }

  /** Lets the primary cluster accept changes again, so that the run goes on. A notice may still arrive much later. */
  #keepPrimaryOpen(): void {
    const { hosts, scheduler, fail } = this.#options;
    const host = hosts[this.#random.below(hosts.length)];
    const promotion = host?.process?.promotion;
    if (promotion?.sinceMs !== undefined && host?.isReachable === true && !host.isPaused) {
      host.met("promotion undone");
      this.#succeeds(promotion.resume(true)).catch(fail);
    }
    scheduler.schedule(2 * pollMs * 1000, undefined, () => this.#keepPrimaryOpen());
  }

  async #takeOver(server: StandbyServer, least: number): Promise<void> {
    const [{ machine }, bank, random] = [server, this.#bank, this.#random];
    if (random.chance(1, 2)) server.restart();
    let node: SpareNode | undefined;
    while (node === undefined) {
      const operations = random.chance(2, 3) ? random.below(promotionOperations) : Infinity;
      node = await machine.untilPowerCut(operations, this.#promote(server));
      if (node === undefined) server.restart();
    }
    bank.checkBalances(await machine.read(node, bank.accounts), least, bank.most, "a promoted standby");
    const { handler } = node;
    for (const each of this.#options.workloads) await each.checkCopy?.((read) => machine.ask(handler, read), "standby");
    await machine.checkWrite(node);
    server.restart();
    await machine.checkWrite(await served(server), 2);
    machine.crash();
    this.#options.effects.count("standby took over");
  }

  /** Repeats the operator's request until the standby has accepted it. */
  async #promote(server: StandbyServer): Promise<SpareNode> {
    const { clock } = server.machine;
    const failover = { force: false, isPrimaryStopped: true, skip: 1_000, acceptRepeatedNumbers: true };
    while (!server.isPromoted && !(await this.#succeeds(server.standby?.promote(failover)))) await sleep(clock, pollMs);
    return await served(server);
  }

  async #succeeds(request: Promise<unknown> | undefined): Promise<boolean> {
    const done = request?.then(() => true).catch((error: unknown) => this.#refused(error));
    return (await done) === true;
  }

  #refused(error: unknown): undefined {
    const { trace, scheduler } = this.#options;
    if (!(error instanceof QuipuError)) throw error;
    trace.add(`${scheduler.nowUs} an operator is refused: ${error.message}`);
  }
}

/** Waits until the promoted node serves. */
async function served(server: StandbyServer): Promise<SpareNode> {
  const { clock } = server.machine;
  while (server.node === undefined) await sleep(clock, pollMs);
  return server.node;
}

/**
 * Checks that every shard has reached the moment that the standby considers complete. A shard that has not may still
 * get a record of that moment, which a promotion would lack. An audit notices this only if the primary cluster is lost
 * within those milliseconds.
 */
function checkMoment({ standby }: StandbyServer): void {
  const { shards = [], completeMs = 0 } = standby?.follower ?? {};
  for (const { shard, machine } of shards) {
    const text = (): string =>
      `a standby takes ${completeMs} for complete, but shard ${shard} is at ${machine.logTimeMs}`;
    check(machine.logTimeMs >= completeMs, "transaction-torn", text);
  }
}
