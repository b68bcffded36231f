/** Cleans up when Ctrl-C or SIGTERM interrupts a command that would otherwise leave partial results. */
import { constants } from "node:os";
import { withWorkspace } from "@quipu/platform/ports/threaded-store";

/** If a signal ends the process while `work` runs, `undo` runs first. A second signal ends it at once. */
export async function undoneIfInterrupted<Result>(
  work: () => Promise<Result>,
  undo: () => Promise<void> | void,
): Promise<Result> {
  let isUndoing = false;
  const handle = (signal: "SIGINT" | "SIGTERM"): void => {
    const end = (): void => process.exit(128 + constants.signals[signal]);
    if (isUndoing) end();
    isUndoing = true;
    process.stderr.write("\nquipu: interrupted; removing incomplete files\n");
    Promise.resolve(undo()).then(end, end);
  };
  process.on("SIGINT", handle).on("SIGTERM", handle);
  try {
    return await work();
  } finally {
    if (!isUndoing) process.off("SIGINT", handle).off("SIGTERM", handle);
  }
}

/** Like {@link withWorkspace}. A signal becomes an orderly exit, at which the workspace deletes its directory. */
export const withTemporaryWorkspace: typeof withWorkspace = (action) =>
  undoneIfInterrupted(
    () => withWorkspace(action),
    () => undefined,
  );
