/**
 * Measures the load of each shard: the commands per second from this node's clients, averaged over the last few
 * seconds.
 */
import { defaultPlannerSettings } from "../planner/planner-settings.ts";

/** The half-life of the moving average. */
const halfLifeMs = 3_000;
/** A few nodes with this many commands per second could together get a shard split. */
const heavyCommandsPerSecond = defaultPlannerSettings.splitCommandsMin / 4;
/** Below this, the shards grow by less than a mebibyte of records between two passes of a resting planner. */
const heavyBytesPerSecond = 96 * 1024;

interface Measured {
  /** The number of commands that the replica's current incarnation has answered. */
  readonly commands: number;
  readonly perSecond: number;
}

export class ShardLoads {
  /** The load between the last two samples. A heavy one may soon reach a threshold of the planner. */
  level: "none" | "light" | "heavy" = "none";
  #measured: ReadonlyMap<number, Measured> = new Map();
  #recordBytes = 0;
  #lastMs = 0;

  /** Takes a sample of the total number of commands by shard, and of the total size of the applied records. */
  measure(nowMs: number, answered: ReadonlyMap<number, number>, recordBytes: number): void {
    const elapsedMs = nowMs - this.#lastMs;
    if (elapsedMs <= 0) return;
    let commandsPerSecond = 0;
    const kept = 0.5 ** (elapsedMs / halfLifeMs);
    const measured = new Map<number, Measured>();
    for (const [shard, commands] of answered) {
      const last = this.#measured.get(shard);
      // A new incarnation of the replica counts from zero.
      const isNewIncarnation = last === undefined || commands < last.commands;
      const now = isNewIncarnation ? 0 : ((commands - last.commands) * 1000) / elapsedMs;
      commandsPerSecond += now;
      measured.set(shard, { commands, perSecond: kept * (last?.perSecond ?? 0) + (1 - kept) * now });
    }
    const bytesPerSecond = ((recordBytes - this.#recordBytes) * 1000) / elapsedMs;
    if (commandsPerSecond >= heavyCommandsPerSecond || bytesPerSecond >= heavyBytesPerSecond) this.level = "heavy";
    else this.level = commandsPerSecond > 0 ? "light" : "none";
    this.#measured = measured;
    this.#recordBytes = recordBytes;
    this.#lastMs = nowMs;
  }

  /** The rounded commands per second of each shard that has any load. */
  get perSecond(): readonly (readonly [shard: number, perSecond: number])[] {
    return [...this.#measured]
      .map(([shard, { perSecond }]) => [shard, Math.round(perSecond)] as const)
      .filter(([, perSecond]) => perSecond > 0);
  }
}
