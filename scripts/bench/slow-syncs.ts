/** Makes the syncs of other processes slower, as on a disk in the cloud, with a library that they preload. Needs `cc`. */
import { execFileSync } from "node:child_process";
import { join } from "node:path";

/** Builds the library in `directory`, and returns the environment for the processes. */
export function prepareSlowSyncs(directory: string, delayMs: number): Readonly<Record<string, string>> {
  const library = join(directory, "slow-syncs.so");
  const delayed = (call: string): string => `int ${call}(int file) {
    usleep(${delayMs * 1000});
    return syscall(SYS_${call}, file);
  }`;
  const input = ["#include <unistd.h>", "#include <sys/syscall.h>", delayed("fsync"), delayed("fdatasync")].join("\n");
  execFileSync("cc", ["-shared", "-fPIC", "-xc", "-", "-o", library], { input });
  return { LD_PRELOAD: library };
}
