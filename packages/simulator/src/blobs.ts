/** A simulated directory or bucket, in which the real code stores backups, archives and the files of a standby. */
import type { BackupLocation } from "@quipu/backup";
import type { Clock, Random } from "@quipu/core";

/** The contents of files, by name. Each write is atomic and durable. */
export type Files = Map<string, Uint8Array>;

export interface LocationOptions {
  readonly clock: Clock;
  readonly random: Random;
  /** Runs one operation, perhaps late or not at all. By default it runs at once. */
  readonly request?: <Result>(action: () => Result) => Promise<Result>;
  readonly onPut?: (name: string, bytes: Uint8Array) => void;
}

/** Returns one process's access to `files`. */
export function locationOn(files: Files, options: LocationOptions): BackupLocation {
  const { clock, random, onPut, request = (action) => Promise.resolve(action()) } = options;
  return {
    ...{ clock, random, key: undefined, version: "simulated" },
    // Compression takes time, and its result may depend on the version of Node.js.
    compress: (bytes) => Promise.resolve(bytes),
    blobs: {
      put: (name, bytes) =>
        request(() => {
          files.set(name, bytes);
          onPut?.(name, bytes);
        }),
      get: (name) => request(() => files.get(name)),
      remove: (name) => request(() => void files.delete(name)),
      list: (prefix) => request(() => [...files.keys()].filter((name) => name.startsWith(prefix)).sort()),
    },
  };
}
