/** `quipu lock` runs a command while it holds a lock. `quipu locks` lists the holders and waiters of locks. */
import { formatTable } from "@quipu/platform/terminal/table";
import { Command, Option } from "commander";
import type { ListedLock } from "quipudb/http/locks";
import { formatDuration } from "quipudb/rules/durations";
import { durationOption } from "./durations.ts";
import { askNode, endpointOption, lazily, type NodeOptions, outputOption, printResult, wholeNumber } from "./output.ts";

export function lockCommand(): Command {
  const owner = `${process.env["HOSTNAME"] ?? "process"}:${process.pid}`;
  return new Command("lock")
    .description("run a command while holding a lock")
    .argument("<NAME>", "lock name")
    .argument("<COMMAND...>", "command and arguments, after --")
    .addOption(durationOption("--wait <DURATION>", "how long to wait for the lock, such as 0s or 10m", "1d"))
    .addOption(durationOption("--for <DURATION>", "lease duration, renewed while this process lives", "30s"))
    .addOption(new Option("--permits <N>", "maximum number of concurrent holders").argParser(wholeNumber(1, 10_000)))
    .addOption(new Option("--shared", "share the lock with any number of other --shared holders").conflicts("permits"))
    .addOption(new Option("--owner <TEXT>", "owner name shown by quipu locks").default(owner, "HOSTNAME:PID"))
    .addOption(endpointOption("HTTP address of any node"))
    .addHelpText(
      "after",
      `
The command receives QUIPU_LOCK_NAME and the fencing token QUIPU_LOCK_TOKEN. The
lock is released once the command and all its child processes exit. They get
SIGKILL if quipu lock is killed.

If the lock is lost, they get SIGTERM and then SIGKILL before anyone else can
acquire it. But if quipu lock itself is paused, for example while the machine
sleeps, the command can outlive its lock. Use Q.FENCE to reject its late writes.

Exits with the command's exit code, or 1 if the lock is unavailable or lost.

Examples:
  quipu lock backup --wait 0s -- ./backup.sh
  quipu lock resize --permits 4 -- ./resize.sh a.png`,
    )
    .action(lazily("runLocked", () => import("./run-locked.ts")));
}

interface ListOptions extends NodeOptions {
  readonly limit: string;
}

export function locksCommand(): Command {
  return new Command("locks")
    .description("list lock holders and waiters")
    .argument("[PATTERN]", "name pattern, such as 'job:*'")
    .option("--limit <N>", "maximum number of rows", "100")
    .addOption(endpointOption("HTTP address of any node"))
    .addOption(outputOption())
    .action(async (pattern: string | undefined, { endpoint, output, limit }: ListOptions) => {
      const query = new URLSearchParams({ limit, ...(pattern === undefined ? {} : { match: pattern }) });
      const list = await askNode<{ readonly locks: readonly ListedLock[] }>(
        endpoint,
        "GET",
        `/v1/locks?${query.toString()}`,
      );
      printResult(output, list, () => describeLocks(list.locks, Date.now()));
    });
}

export function describeLocks(locks: readonly ListedLock[], nowMs: number): string {
  if (locks.length === 0) return "no locks";
  const left = (expiresAtMs: string): string => {
    const seconds = Math.max(0, Math.round((Number(expiresAtMs) - nowMs) / 1000));
    return formatDuration(seconds * 1000);
  };
  return formatTable(
    ["lock", { right: "token" }, "owner", "state", "expires in"],
    locks.map(({ name, token, owner, state, expiresAtMs }) => [name, token, owner ?? "-", state, left(expiresAtMs)]),
  );
}
