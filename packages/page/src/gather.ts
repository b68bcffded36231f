/** Coalesces changes: runs the work soon after the first change, however many follow, and never twice at once. */
export interface Gathering {
  readonly changed: () => void;
  /** Runs the work at once. Call it only before the first change. */
  readonly start: () => void;
  readonly end: () => void;
}

/** `work` must not reject. */
export function gather(waitMs: number, work: () => Promise<void>): Gathering {
  let timer: ReturnType<typeof setTimeout> | undefined;
  let isInProgress = false;
  let hasChanged = false;
  const begin = (): void => {
    isInProgress = true;
    timer = setTimeout(run, waitMs);
  };
  const run = (): void => {
    isInProgress = true;
    hasChanged = false;
    void work().then(() => {
      isInProgress = false;
      if (hasChanged) begin();
    });
  };
  return {
    changed: () => {
      hasChanged = true;
      if (!isInProgress) begin();
    },
    start: run,
    end: () => {
      clearTimeout(timer);
      isInProgress = true;
      hasChanged = false;
    },
  };
}
