/** A simulated directory or bucket, in which the real code stores backups, archives and the files of a standby. */
import { deflateRawSync } from "node:zlib";
import type { BackupPlace } from "@quipu/backup";
import type { Clock, Random } from "@quipu/core";

/** The contents of files, by name. Each write is atomic and durable. */
export type Files = Map<string, Uint8Array>;

export interface PlaceOptions {
  readonly clock: Clock;
  readonly random: Random;
  /** Runs one operation, perhaps late or not at all. By default it runs at once. */
  readonly request?: <Result>(action: () => Result) => Promise<Result>;
  readonly onPut?: (name: string, bytes: Uint8Array) => void;
}

/** No compression: it takes time, and its result may depend on the version of zlib. */
const uncompressed = { level: 0, memLevel: 1, windowBits: 9, chunkSize: 1_024 };

/** Returns one process's access to `files`. */
export function placeOn(files: Files, options: PlaceOptions): BackupPlace {
  const { clock, random, onPut, request = (action) => Promise.resolve(action()) } = options;
  return {
    ...{ clock, random, key: undefined, version: "simulated" },
    deflate: (bytes) => Promise.resolve(deflateRawSync(bytes, uncompressed)),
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
