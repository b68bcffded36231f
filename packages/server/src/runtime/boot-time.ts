/**
 * Remembers when the machine was started, by a wall clock that agreed with log time. If a later process computes the same
 * moment, the clock has run evenly beside the uptime in between, and needs no probation
 * (docs/design/state-machine.md#after-a-start). Without the file, a start only waits longer.
 */
import { readFileSync, writeFileSync } from "node:fs";
import { uptime } from "node:os";
import path from "node:path";
import type { Clock } from "@quipu/core";
import { Controller, type ControllerMonitor, defaultReplicaLimits } from "@quipu/shard";

/** The largest error of a clock that counts as right. Some systems report the uptime in whole seconds. */
const toleranceMs = 5_000;
const checkIntervalMs = 10_000;

export class BootTime {
  readonly #file: string;
  readonly #clock: Clock;
  /** The uptime, as an offset from the monotonic clock. */
  readonly #uptimeOffsetMs: number;
  /** NaN if there is none. */
  #storedMs: number;

  /** `uptimeMs` is the time since the machine was started. */
  constructor(directory: string, clock: Clock, uptimeMs: number = uptime() * 1000) {
    this.#file = path.join(directory, "boot-time");
    this.#clock = clock;
    this.#uptimeOffsetMs = uptimeMs - clock.monotonicMs();
    this.#storedMs = read(this.#file);
  }

  /** True if a wall clock with this offset from the monotonic clock is right. */
  confirms(wallOffsetMs: number): boolean {
    return Math.abs(wallOffsetMs - this.#uptimeOffsetMs - this.#storedMs) <= toleranceMs;
  }

  /**
   * Stores the boot time now and whenever it changes, while the clock is trusted. `clockOffsetMs` returns the wall clock
   * minus log time, or undefined if that is unknown.
   */
  keep(clockOffsetMs: () => number | undefined, monitor: ControllerMonitor | undefined): Controller {
    const reconcile = (): void => {
      const wallOffsetMs = this.#clock.wallMs() - this.#clock.monotonicMs();
      if (this.confirms(wallOffsetMs) || Math.abs(clockOffsetMs() ?? Infinity) > toleranceMs) return;
      const bootMs = Math.round(wallOffsetMs - this.#uptimeOffsetMs);
      try {
        writeFileSync(this.#file, `${bootMs}\n`, { mode: 0o600 });
        this.#storedMs = bootMs;
      } catch {
        // A full or failing disk is reported by the log, which cannot do without it.
      }
    };
    reconcile();
    return new Controller(
      { clock: this.#clock, monitor },
      { name: "boot time", intervalMs: checkIntervalMs, reconcile },
    );
  }
}

/** True if this process has lived for a whole probation, and the wall clock has not been set since `startedAtMs`. */
export function hasRunEvenly(clock: Clock, startedAtMs: number = performance.timeOrigin): boolean {
  const ageMs = clock.monotonicMs();
  return (
    ageMs >= defaultReplicaLimits.clockProbationMs && Math.abs(clock.wallMs() - ageMs - startedAtMs) <= toleranceMs
  );
}

function read(file: string): number {
  try {
    return Number.parseInt(readFileSync(file, "utf8"), 10);
  } catch {
    return Number.NaN;
  }
}
