/** `quipu lock` runs a command while it holds a lock. `quipu locks` lists the holders and waiters of locks. */
import { formatTable } from "@quipu/platform/terminal/table";
import { Command, Option } from "commander";
import type { ListedLock } from "quipudb/http/locks";
import { formatDuration } from "quipudb/rules/durations";
import { durationOption } from "./durations.ts";
import { askNode, endpointOption, type NodeOptions, outputOption, printResult, wholeNumber } from "./output.ts";

export function lockCommand(): Command {
  const owner = `${process.env["HOSTNAME"] ?? "process"}:${process.pid}`;
  return new Command("lock")
    .description("run a command while this process has a lock")
    .argument("<NAME>", "name of the lock")
    .argument("<COMMAND...>", "the command and its arguments, behind --")
    .addOption(durationOption("--wait <DURATION>", "how long to wait for the lock: 0s, 30s, 10m", "1d"))
    .addOption(
      durationOption("--for <DURATION>", "how long others wait if this process dies; it is renewed meanwhile", "30s"),
    )
    .addOption(new Option("--permits <N>", "how many may have the lock at once").argParser(wholeNumber(1, 10_000)))
    .addOption(
      new Option("--shared", "any number may have the lock at once, but only those that say this too").conflicts(
        "permits",
      ),
    )
    .addOption(new Option("--owner <TEXT>", "who has it, for quipu locks").default(owner, "HOSTNAME:PID"))
    .addOption(endpointOption("HTTP address of any node"))
    .addHelpText(
      "after",
      `
The command gets the name of the lock and its fencing token in QUIPU_LOCK_NAME and QUIPU_LOCK_TOKEN. If the lock is lost, for example because
no server can be reached, the command gets SIGTERM, and soon after SIGKILL. So do all processes that it has started.
That is before others can get the lock, unless "quipu lock" itself is paused, for example because the machine sleeps: then the command may go on while
others have the lock. Writes with Q.FENCE are refused then.

The lock is released when the command and all processes that it has started have ended. If "quipu lock" is killed, they get SIGKILL.

Exit codes: that of the command; 1 if others have the lock for the whole time, or if it was lost.

Examples:
  quipu lock backup --wait 0s -- ./backup.sh           # not twice at the same time
  quipu lock resize --permits 4 -- ./resize.sh a.png   # at most four at once
  quipu lock payout -- sh -c 'redis-cli -p 7379 Q.FENCE payout $QUIPU_LOCK_TOKEN DECRBY credit 250'`,
    )
    .action(async (name: string, command: readonly string[], options) => {
      const { runLocked } = await import("./run-locked.ts");
      await runLocked(name, command, options);
    });
}

interface ListOptions extends NodeOptions {
  readonly limit: string;
}

export function locksCommand(): Command {
  return new Command("locks")
    .description("list who has locks and who waits for them")
    .argument("[PATTERN]", "only locks with such names: 'job:*'")
    .option("--limit <N>", "show at most so many holders and waiters", "100")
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
  if (locks.length === 0) return "there are no locks";
  const left = (expiresAtMs: string): string => {
    const seconds = Math.max(0, Math.round((Number(expiresAtMs) - nowMs) / 1000));
    return formatDuration(seconds * 1000);
  };
  const states = { held: "has it", lost: "has lost it", waiting: "waits" } as const;
  return formatTable(
    [{ title: "lock" }, { title: "token", align: "right" }, { title: "owner" }, { title: "" }, { title: "still for" }],
    locks.map(({ name, token, owner, state, expiresAtMs }) => [
      ...[name, token, owner ?? "-"],
      ...[states[state], left(expiresAtMs)],
    ]),
  );
}
