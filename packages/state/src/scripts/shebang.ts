/** Parses the first line of a script, which may say how to run it: `#!lua flags=no-writes`. */
import { Refusal } from "../redis/arguments.ts";

/**
 * The accepted flags: those of Redis, and `allow-key-locking`, which Upstash's scripts use. Only `no-writes` has an
 * effect here.
 */
const flagNames: readonly string[] = [
  ...["no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"],
  "allow-key-locking",
];

export function readShebang(source: string): { readonly text: string; readonly isReadOnly: boolean } {
  if (!source.startsWith("#!")) return { text: source, isReadOnly: false };
  const end = source.indexOf("\n");
  if (end < 0) throw new Refusal("ERR Invalid script shebang");
  const [engine = "", ...options] = source.slice(0, end).trim().split(/\s+/);
  if (engine !== "#!lua") throw new Refusal(`ERR Unexpected engine in script shebang: ${engine}`);
  const flags = options.flatMap((option) => {
    if (!option.startsWith("flags=")) throw new Refusal(`ERR Unknown lua shebang option: ${option}`);
    return option.slice("flags=".length).split(",").filter(Boolean);
  });
  const unknown = flags.find((flag) => !flagNames.includes(flag));
  if (unknown !== undefined) throw new Refusal(`ERR Unexpected flag in script shebang: ${unknown}`);
  // Keep the line break, so that the line numbers in messages stay right.
  return { text: source.slice(end), isReadOnly: flags.includes("no-writes") };
}
