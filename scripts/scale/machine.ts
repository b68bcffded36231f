/**
 * Models processes that share the cores of a machine. A process is one event loop: when it gets a core, it takes
 * everything that has arrived since its last turn. So records grow when a node is busy, as they do in a real one.
 */
import { invariant } from "@quipu/core";
import type { Scheduler } from "@quipu/simulator";

export interface Turn {
  readonly cpuUs: number;
  /** Called after `cpuUs` has passed. */
  readonly send: () => void;
  /** Undefined if nothing was written. */
  readonly sync: Sync | undefined;
}

export interface Sync {
  readonly cpuUs: number;
  /** The time after `cpuUs` for which the process waits for the disk, and leaves its core to others. */
  readonly diskUs: number;
  /** Sends the messages that must wait for the disk. */
  readonly send: () => void;
}

/** The longest time for which a busy process keeps its core: the usual time slice of Linux. */
const sliceUs = 3_000;

export class Machine {
  readonly #scheduler: Scheduler;
  #freeCores: number;
  readonly #waiting: ModelProcess[] = [];

  constructor(scheduler: Scheduler, cores: number) {
    invariant(cores >= 1, `a machine of ${cores} cores`);
    this.#scheduler = scheduler;
    this.#freeCores = cores;
  }

  get scheduler(): Scheduler {
    return this.#scheduler;
  }

  wants(process: ModelProcess): void {
    this.#waiting.push(process);
    this.#dispatch();
  }

  release(): void {
    this.#freeCores += 1;
    this.#dispatch();
  }

  #dispatch(): void {
    while (this.#freeCores > 0) {
      const next = this.#waiting.shift();
      if (next === undefined) return;
      this.#freeCores -= 1;
      next.run(sliceUs);
    }
  }
}

export abstract class ModelProcess {
  readonly #machine: Machine;
  #isIdle = true;
  /** Processor time so far. */
  cpuUs = 0;

  constructor(machine: Machine) {
    this.#machine = machine;
  }

  protected abstract get hasWork(): boolean;
  protected abstract turn(): Turn;

  /** Asks for a core, because work has arrived. */
  protected wake(): void {
    if (!this.#isIdle) return;
    this.#isIdle = false;
    this.#machine.wants(this);
  }

  /** Called when the machine gives the process a core, with `leftUs` of its time slice left. */
  run(leftUs: number): void {
    const { scheduler } = this.#machine;
    const { cpuUs, send, sync } = this.turn();
    this.cpuUs += cpuUs + (sync?.cpuUs ?? 0);
    scheduler.schedule(cpuUs, undefined, () => {
      send();
      if (sync !== undefined) scheduler.schedule(sync.cpuUs, undefined, () => this.#wait(sync));
      else if (this.hasWork && leftUs > cpuUs) this.run(leftUs - cpuUs);
      else this.#rest();
    });
  }

  #wait({ diskUs, send }: Sync): void {
    this.#machine.release();
    this.#machine.scheduler.schedule(diskUs, undefined, () => {
      send();
      this.#isIdle = true;
      if (this.hasWork) this.wake();
    });
  }

  #rest(): void {
    this.#isIdle = true;
    this.#machine.release();
    if (this.hasWork) this.wake();
  }
}
