/**
 * The last part of a run, in which the cluster is gone and its copies are checked. They may wait for seconds of virtual
 * time, which cost little once no node of the cluster ticks.
 */
import { check } from "./failure.ts";
import { allMicrotasks } from "./microtasks.ts";
import type { Scheduler } from "./scheduler.ts";

/** The virtual time after which a task counts as stuck. */
const taskUsMax = 300_000_000;

export class Epilogue {
  readonly #tasks: { readonly name: string; readonly action: () => Promise<void> }[] = [];

  add(name: string, action: () => Promise<void>): void {
    this.#tasks.push({ name, action });
  }

  /** Runs the tasks in order, until one rejects or `hasFailed` is true. The nodes of the cluster must be dead. */
  async run(scheduler: Scheduler, hasFailed: () => boolean): Promise<void> {
    scheduler.cancelOutsideEvents();
    for (const { name, action } of this.#tasks) {
      const untilUs = scheduler.nowUs + taskUsMax;
      const task = { promise: action(), isOver: false };
      void Promise.allSettled([task.promise]).then(() => (task.isOver = true));
      for (await allMicrotasks(); !task.isOver; await allMicrotasks()) {
        if (hasFailed()) return;
        check(scheduler.nowUs < untilUs && scheduler.step(), "not-live", () => `no end of: ${name}`);
      }
      await task.promise;
    }
  }
}
