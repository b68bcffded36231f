/** The options of an import from Redis. */
import type { Target } from "./create-entry.ts";
import type { ImportDirectory } from "./import-directory.ts";
import type { RedisSource } from "./redis-source.ts";

export interface ImportOptions {
  readonly target: Target;
  readonly source: RedisSource;
  readonly directory: ImportDirectory;
  /** If true, the values of Redis replace different values in Quipu. */
  readonly overwrites: boolean;
  /** Patterns of the keys and fields to which only additions are made: see `make-changes.ts`. */
  readonly counters: readonly string[];
  /**
   * True if the user confirms that the source has the data of earlier runs, although Redis cannot prove it
   * (`--same-source`).
   */
  readonly isSameSource: boolean;
  /** True if the user confirms that no other directory imports the same keys any more (`--take-over`). */
  readonly takesOver: boolean;
  /** Returns the time by the clock of Redis, which sets the expiries. */
  readonly nowMs: () => Promise<number>;
  readonly onRead?: (keys: number) => void;
  readonly onTaken?: (keys: number) => void;
  /** If this returns true, the import finishes the work in progress and returns. */
  readonly isStopped?: () => boolean;
}
