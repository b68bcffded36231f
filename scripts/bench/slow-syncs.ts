/** Makes the syncs of other processes slower, as on a disk in the cloud, with a library that they preload. Needs `cc`. */
import { execFileSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { join } from "node:path";

export interface SlowSyncs {
  /** For the processes. Their syncs are as fast as before, until {@link begin} is called. */
  readonly environment: Readonly<Record<string, string>>;
  begin(): void;
}

export function prepareSlowSyncs(directory: string, delayMs: number): SlowSyncs {
  const [library, signal] = [join(directory, "slow-syncs.so"), join(directory, "slow")];
  const delayed = (call: string): string => `int ${call}(int file) {
    if (access(${JSON.stringify(signal)}, F_OK) == 0) usleep(${delayMs * 1000});
    return syscall(SYS_${call}, file);
  }`;
  const input = ["#include <unistd.h>", "#include <sys/syscall.h>", delayed("fsync"), delayed("fdatasync")].join("\n");
  execFileSync("cc", ["-shared", "-fPIC", "-xc", "-", "-o", library], { input });
  return { environment: { LD_PRELOAD: library }, begin: () => writeFileSync(signal, "") };
}
