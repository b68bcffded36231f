/** The one place where the simulator touches the real event loop; no result depends on it. */

/**
 * The number of immediates that are scheduled at once. Node.js runs all microtasks between two of them, while a whole
 * turn of its event loop, which polls the kernel for I/O, costs as much as a simulated event.
 */
const immediatesPerTurn = 64;

let due = 0;
let waiting: (() => void)[] = [];

/** Resolves when no microtask is left. */
export function allMicrotasks(): Promise<void> {
  // oxlint-disable-next-line no-restricted-globals -- a barrier behind the microtasks of one event, not a timer
  if (due === 0) for (; due < immediatesPerTurn; due++) setImmediate(next);
  return new Promise((resolve) => waiting.push(resolve));
}

function next(): void {
  due -= 1;
  const resolves = waiting;
  waiting = [];
  for (const resolve of resolves) resolve();
}
