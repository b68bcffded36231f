/**
 * Ends the parts of holds over several shards (hold-shares.ts). Only the log time of the primary shard ends a hold. So
 * when a part is due, its shard asks the primary shard: either the hold has ended, or the part asks again later. Every
 * node with a replica of the shard does this, its leader first. It is harmless if several do.
 *
 * The tickets and parts of shared limits ask for their passes in the same way (docs/design/plans.md#shared-limits).
 */
import { keySlot } from "@quipu/routing";
import { type KeyName, type Operation, planHoldOf, recoverShared } from "@quipu/state";
import { Controller, longRestMs } from "../common/controller.ts";
import { askHold, knownHoldOf } from "./hold-shares.ts";
import type { RecoveryOptions } from "./recovery.ts";
import type { Steps } from "./steps.ts";

/**
 * The interval between checks. The amounts of a part can stay held for this long, plus two rounds of the log, after
 * those of the primary shard.
 */
const checkIntervalMs = 300;
/** The maximum number of parts of one shard in one check. If they get answers, the next check follows at once. */
const partsMax = 2_000;
/** The most parts in one record, which then takes a few milliseconds. */
const partsPerRecordMax = 200;
/** The number of checks for which a node waits per rank, so that nodes of lower rank go first. */
const checksPerRank = 4;

interface OverduePart {
  readonly name: KeyName;
  readonly primary: KeyName;
}

export class HoldParts {
  readonly #options: RecoveryOptions;
  readonly #loop: Controller;
  /** By shard: the number of consecutive checks that found overdue parts. */
  readonly #seen = new Map<number, number>();
  /** The number of parts that the last check has dealt with. */
  #followed = 0;

  constructor(options: RecoveryOptions) {
    this.#options = options;
    this.#loop = new Controller(options, {
      name: "holds over shards",
      intervalMs: () => (this.#followed >= partsMax / 2 ? 1 : checkIntervalMs),
      restMs: longRestMs,
      wokenBy: "transactions",
      reconcile: () => this.#reconcile(),
    });
  }

  close(): Promise<void> {
    return this.#loop.close();
  }

  async #reconcile(): Promise<void> {
    const { steps, rankOf, monitor } = this.#options;
    this.#followed = 0;
    steps.map.prune(this.#seen);
    const asked: Promise<void>[] = [];
    for (const shard of steps.map.shards) {
      const parts = overdueOf(steps, shard);
      const seen = parts.length === 0 ? 0 : (this.#seen.get(shard) ?? 0) + 1;
      this.#seen.set(shard, seen);
      if (seen > 0) monitor?.activity.stir("transactions");
      if (seen > 0 && seen > rankOf(shard) * checksPerRank) asked.push(this.#follow(parts));
    }
    await Promise.all(asked);
  }

  /** Asks the primary shards about their holds, and passes the answers to the parts. */
  async #follow(parts: readonly OverduePart[]): Promise<void> {
    const { steps } = this.#options;
    // A primary shard that does not answer must not delay the parts of the others.
    const followed = steps
      .byShardOf(parts, ({ primary }) => keySlot(primary.key))
      .map(async (together) => {
        for (let at = 0; at < together.length && !this.#loop.isClosed; at += partsPerRecordMax) {
          const count = await this.#followSome(together.slice(at, at + partsPerRecordMax));
          if (count === 0) return;
          this.#followed += count;
        }
      });
    await Promise.all(followed);
  }

  /** Resolves to the number of parts that have got their answer. */
  async #followSome(parts: readonly OverduePart[]): Promise<number> {
    const isOfPass = ({ name }: OverduePart): boolean => planHoldOf(name.key) !== undefined;
    const [count, ...ofPasses] = await Promise.all([
      this.#followHolds(parts.filter((part) => !isOfPass(part))),
      ...parts.filter(isOfPass).map((part) => this.#followPass(part)),
    ]);
    return count + ofPasses.filter(Boolean).length;
  }

  async #followPass({ name, primary }: OverduePart): Promise<boolean> {
    const steps = recoverShared(name, primary.key);
    for (let next = steps.next(); ;) {
      if (next.done === true) return next.value;
      const outcome = await this.#options.steps.ask(next.value);
      if (outcome === undefined) return false;
      next = steps.next(outcome);
    }
  }

  async #followHolds(parts: readonly OverduePart[]): Promise<number> {
    const { steps } = this.#options;
    // The reads go through the log, so that they wait while another transaction settles the hold.
    const heads = await steps.askEach(parts.map(({ primary }) => askHold(primary)));
    const answers = parts.flatMap(({ name }, at): (Operation & KeyName)[] => {
      const head = heads[at];
      if (head === undefined || head.type === "error") return [];
      const hold = knownHoldOf(head);
      return [{ type: "followPrimary", ...name, isOpen: hold?.isOpen ?? false, expiresAtMs: hold?.expiresAtMs ?? 0 }];
    });
    return (await steps.askEach(answers)).filter((outcome) => outcome?.type === "ok").length;
  }
}

function overdueOf(steps: Steps, shard: number): readonly OverduePart[] {
  const parts: OverduePart[] = [];
  for (const part of steps.handlerOfShard(shard).machine?.overdueHoldParts ?? []) {
    if (parts.push(part) === partsMax) break;
  }
  return parts;
}
