/** `CONFIG GET|SET|RESETSTAT` for the settings in settings.ts. */
import { int64Parse } from "@quipu/core";
import { encodeUtf8, type RespWriter } from "@quipu/protocol";
import { globMatches } from "@quipu/state";
import { type CommandArguments, type CommandFlag, Refusal, syntaxError, textAt, wrongArity } from "@quipu/state/redis";
import { namesFrom, shortPattern } from "../base/command-arguments.ts";
import type { CommandEntry, RespConnection } from "../base/connection-interface.ts";
import { container } from "../base/container.ts";
import { redisSettings } from "../base/settings.ts";

function get({ server }: RespConnection, args: CommandArguments, reply: RespWriter): void {
  const patterns = namesFrom(args, 2).map((pattern) => shortPattern(encodeUtf8(pattern.toLowerCase())));
  const found = [...redisSettings].filter(([name]) => {
    const bytes = encodeUtf8(name);
    return patterns.some((pattern) => globMatches(pattern, bytes));
  });
  reply.mapHeader(found.length);
  for (const [name, setting] of found) {
    reply.bulkText(name);
    reply.bulkText(setting.get(server));
  }
}

/**
 * Changes all settings or none. A setting that cannot be changed accepts its current value, because scripts and test
 * suites set it.
 */
function set({ server }: RespConnection, args: CommandArguments, reply: RespWriter): void {
  if (args.length < 4) throw new Refusal(wrongArity("config|set"));
  if (args.length % 2 !== 0) throw syntaxError();
  const changes = new Map<string, () => void>();
  for (let index = 2; index < args.length; index += 2) {
    const given = textAt(args, index);
    const name = given.toLowerCase();
    const setting = redisSettings.get(name);
    if (setting === undefined) {
      throw new Refusal(`ERR Unknown option or number of arguments for CONFIG SET - '${given}'`);
    }
    const refuse = (why: string): Refusal =>
      new Refusal(`ERR CONFIG SET failed (possibly related to argument '${given}') - ${why}`);
    if (setting.isImmutable === true) throw refuse("can't set immutable config");
    if (changes.has(name)) throw refuse("duplicate parameter");
    const value = textAt(args, index + 1);
    const { change, changeText } = setting;
    if (changeText !== undefined) {
      if (!changeText.pattern.test(value)) throw refuse(changeText.refusal);
      changes.set(name, () => changeText.set(server, value));
      continue;
    }
    if (change === undefined) {
      if (setting.get(server) !== value) throw refuse("can't set immutable config");
      changes.set(name, () => undefined);
      continue;
    }
    const number = int64Parse(args[index + 1] as Uint8Array);
    if (number === undefined) throw refuse("argument couldn't be parsed into an integer");
    if (number < change.min || number > change.max) {
      throw refuse(`argument must be between ${change.min} and ${change.max} inclusive`);
    }
    changes.set(name, () => change.set(server, Number(number)));
  }
  for (const apply of changes.values()) apply();
  reply.simpleString("OK");
}

const configFlags: readonly CommandFlag[] = ["admin", "noscript", "loading", "stale"];

function subcommand(
  name: string,
  syntax: string,
  arity: number,
  summary: string,
  run: (connection: RespConnection, args: CommandArguments, reply: RespWriter) => void,
): CommandEntry {
  return {
    name: `config|${name}`,
    syntax,
    arity,
    flags: configFlags,
    group: "server",
    since: "2.0.0",
    summary,
    complexity: "O(N) where N is the number of settings",
    action: { type: "local", run },
  };
}

export const configCommands: readonly CommandEntry[] = [
  container({ name: "config", group: "server", since: "2.0.0", summary: "Read and change Redis' settings" }, [
    subcommand("get", "pattern [pattern ...]", -3, "Get the values of settings", get),
    subcommand(
      "set",
      "name value [name value ...]",
      -4,
      "Change settings that can be changed; others accept their present value",
      set,
    ),
    subcommand("resetstat", "", 2, "Reset the counters that INFO shows", ({ server }, _, reply) => {
      server.resetStatistics();
      reply.simpleString("OK");
    }),
  ]),
];
