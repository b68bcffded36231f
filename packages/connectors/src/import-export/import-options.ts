/** What an import from Redis needs. */
import type { BatchLink } from "../links/session-link.ts";
import type { Target } from "./create-entry.ts";
import type { ImportDirectory } from "./import-directory.ts";
import type { RedisSource } from "./redis-source.ts";

export interface ImportOptions {
  readonly target: Target;
  /** A connection to the same server, for batches of changes. */
  readonly openLink: () => Promise<BatchLink>;
  readonly source: RedisSource;
  readonly directory: ImportDirectory;
  /** Redis is right where Quipu has another value. */
  readonly overwrites: boolean;
  /** Patterns of the keys and fields to which only additions are made: see `counter-names.ts`. */
  readonly counters: readonly string[];
  /** The user says that the source has the data of earlier runs, although Redis cannot show it. */
  readonly isSameSource: boolean;
  /** The user says that no other directory imports the same keys any more. */
  readonly takesOver: boolean;
  /** By the clock of Redis, which sets the expiries. */
  readonly nowMs: () => Promise<number>;
  /** Between attempts, while the server cannot answer. */
  readonly pause: (ms: number) => Promise<void>;
  readonly onRead?: (keys: number) => void;
  readonly onTaken?: (keys: number) => void;
  /** True: finish what is in progress, and return. */
  readonly isStopped?: () => boolean;
}
