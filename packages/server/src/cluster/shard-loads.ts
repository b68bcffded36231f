/** How busy each shard is: commands in a second that the callers of this node give, over the last few seconds. */

/** Half of what was measured is forgotten after this time. */
const halfLifeMs = 3_000;

interface Measured {
  /** Of the shard since the replica's life began. */
  readonly commands: number;
  readonly perSecond: number;
}

export class ShardLoads {
  #measured: ReadonlyMap<number, Measured> = new Map();
  #lastMs = 0;

  /** To be called several times a second. */
  measure(nowMs: number, answered: ReadonlyMap<number, number>): void {
    const elapsedMs = nowMs - this.#lastMs;
    if (elapsedMs <= 0) return;
    const kept = 0.5 ** (elapsedMs / halfLifeMs);
    const measured = new Map<number, Measured>();
    for (const [shard, commands] of answered) {
      const last = this.#measured.get(shard);
      // Another life of the replica counts anew.
      const isNewLife = last === undefined || commands < last.commands;
      const now = isNewLife ? 0 : ((commands - last.commands) * 1000) / elapsedMs;
      measured.set(shard, { commands, perSecond: kept * (last?.perSecond ?? 0) + (1 - kept) * now });
    }
    this.#measured = measured;
    this.#lastMs = nowMs;
  }

  /** Those that have any, rounded. */
  get perSecond(): readonly (readonly [shard: number, perSecond: number])[] {
    return [...this.#measured]
      .map(([shard, { perSecond }]) => [shard, Math.round(perSecond)] as const)
      .filter(([, perSecond]) => perSecond > 0);
  }
}
