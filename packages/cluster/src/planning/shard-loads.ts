/**
 * Measures the load of each shard: the commands per second from this node's clients, averaged over the last few
 * seconds.
 */

/** The half-life of the moving average. */
const halfLifeMs = 3_000;

interface Measured {
  /** The number of commands that the replica's current incarnation has answered. */
  readonly commands: number;
  readonly perSecond: number;
}

export class ShardLoads {
  #measured: ReadonlyMap<number, Measured> = new Map();
  #lastMs = 0;

  /** Takes a sample of the total number of commands by shard. Returns true if there were any since the last one. */
  measure(nowMs: number, answered: ReadonlyMap<number, number>): boolean {
    const elapsedMs = nowMs - this.#lastMs;
    if (elapsedMs <= 0) return false;
    let hasAnswered = false;
    const kept = 0.5 ** (elapsedMs / halfLifeMs);
    const measured = new Map<number, Measured>();
    for (const [shard, commands] of answered) {
      const last = this.#measured.get(shard);
      // A new incarnation of the replica counts from zero.
      const isNewIncarnation = last === undefined || commands < last.commands;
      const now = isNewIncarnation ? 0 : ((commands - last.commands) * 1000) / elapsedMs;
      hasAnswered ||= now > 0;
      measured.set(shard, { commands, perSecond: kept * (last?.perSecond ?? 0) + (1 - kept) * now });
    }
    this.#measured = measured;
    this.#lastMs = nowMs;
    return hasAnswered;
  }

  /** The rounded commands per second of each shard that has any load. */
  get perSecond(): readonly (readonly [shard: number, perSecond: number])[] {
    return [...this.#measured]
      .map(([shard, { perSecond }]) => [shard, Math.round(perSecond)] as const)
      .filter(([, perSecond]) => perSecond > 0);
  }
}
