/** `CLIENT …`: lists, names and disconnects clients, and switches replies on and off. */
import type { RespWriter } from "@quipu/protocol";
import {
  type CommandArguments,
  type CommandFlag,
  integerAt,
  keywordAt,
  Refusal,
  requireOptionValue,
  syntaxError,
  textAt,
} from "@quipu/state/redis";
import { namesMax } from "../../common/limits.ts";
import { adminName } from "../../users/rights.ts";
import { describeClient } from "../base/client-description.ts";
import type { CommandEntry, RespConnection } from "../base/connection-interface.ts";
import { container } from "../base/container.ts";
import { nameAt } from "./connection.ts";

function list(connection: RespConnection, args: CommandArguments, reply: RespWriter): void {
  let matches = (_: RespConnection): boolean => true;
  if (args.length > 2) {
    const filter = keywordAt(args, 2);
    if (filter === "TYPE" && args.length === 4) {
      const type = clientTypeAt(args, 3);
      matches = () => type === "normal";
    } else if (filter === "ID" && args.length > 3) {
      const ids = new Set<number>();
      for (let index = 3; index < args.length; index++) ids.add(integerAt(args, index, "ERR Invalid client ID"));
      matches = (other) => ids.has(other.client.id);
    } else {
      throw syntaxError();
    }
  }
  reply.verbatim([...connection.server.connections()].filter(matches).map(describeClient).join(""));
}

/** Parses a client type. In Quipu all clients have the type "normal". */
function clientTypeAt(args: CommandArguments, index: number): string {
  const type = textAt(args, index).toLowerCase();
  if (!["normal", "master", "replica", "slave", "pubsub"].includes(type)) {
    throw new Refusal(`ERR Unknown client type '${textAt(args, index)}'`);
  }
  return type;
}

/** `CLIENT KILL addr:port`, or with filters and SKIPME (default: yes). */
function kill(connection: RespConnection, args: CommandArguments, reply: RespWriter): void {
  if (args.length === 3) {
    const victim = [...connection.server.connections()].find(({ client }) => client.address === textAt(args, 2));
    if (victim === undefined) throw new Refusal("ERR No such client");
    reply.simpleString("OK");
    end(connection, victim);
    return;
  }
  if (args.length > namesMax) throw new Refusal(`OVERLOADED name at most ${namesMax / 2} filters at a time`);
  const filters: ((victim: RespConnection) => boolean)[] = [];
  let skipMe = true;
  for (let index = 2; index < args.length; index += 2) {
    const option = keywordAt(args, index);
    const value = requireOptionValue(args, index);
    if (option === "SKIPME") skipMe = yesOrNoAt(args, value);
    else filters.push(killFilter(connection, option, args, value));
  }
  const victims = [...connection.server.connections()].filter(
    (victim) => (!skipMe || victim !== connection) && filters.every((matches) => matches(victim)),
  );
  reply.integer(victims.length);
  for (const victim of victims) end(connection, victim);
}

function killFilter(
  { server }: RespConnection,
  option: string,
  args: CommandArguments,
  value: number,
): (victim: RespConnection) => boolean {
  const text = textAt(args, value);
  switch (option) {
    case "ID": {
      const id = integerAt(args, value, "ERR client-id should be greater than 0");
      if (id < 1) throw new Refusal("ERR client-id should be greater than 0");
      return ({ client }) => client.id === id;
    }
    case "ADDR":
      return ({ client }) => client.address === text;
    case "LADDR":
      return ({ client }) => client.localAddress === text;
    case "TYPE": {
      const type = clientTypeAt(args, value);
      return () => type === "normal";
    }
    case "USER": {
      const listed = server.users.areRequired ? [adminName, ...server.users.list().map(({ name }) => name)] : [];
      if (text !== "default" && !listed.includes(text)) throw new Refusal(`ERR No such user '${text}'`);
      return ({ client }) => (client.user?.name ?? "default") === text;
    }
    default:
      throw syntaxError();
  }
}

function yesOrNoAt(args: CommandArguments, index: number): boolean {
  const word = keywordAt(args, index);
  if (word !== "YES" && word !== "NO") throw syntaxError();
  return word === "YES";
}

/** Disconnects `victim`. A client that disconnects itself still gets the reply. */
function end(connection: RespConnection, victim: RespConnection): void {
  if (victim === connection) connection.closeWhenAnswered();
  else victim.destroy();
}

function setInfo({ client }: RespConnection, args: CommandArguments, reply: RespWriter): void {
  const attribute = keywordAt(args, 2);
  const refusal = `ERR ${attribute.toLowerCase()} cannot contain spaces, newlines or special characters.`;
  if (attribute === "LIB-NAME") client.libraryName = nameAt(args, 3, refusal);
  else if (attribute === "LIB-VER") client.libraryVersion = nameAt(args, 3, refusal);
  else throw new Refusal(`ERR Unrecognized option '${textAt(args, 2)}'`);
  reply.simpleString("OK");
}

/** Changes the reply mode after this command's reply and before the next one. */
function setReplies(connection: RespConnection, args: CommandArguments): void {
  const mode = keywordAt(args, 2);
  if (mode === "ON") {
    connection.setReplyMode("on");
    connection.replyLocally((reply) => reply.simpleString("OK"));
  } else if (mode === "OFF") {
    connection.setReplyMode("off");
  } else if (mode === "SKIP") {
    if (connection.replyMode === "on") connection.setReplyMode("skip");
  } else {
    throw syntaxError();
  }
}

/** CLIENT TRACKING. Quipu sends no invalidation messages, so OFF does nothing, and ON is an error. */
function setTracking(_: RespConnection, args: CommandArguments, reply: RespWriter): void {
  const word = keywordAt(args, 2);
  if (word !== "ON" && word !== "OFF") throw syntaxError();
  if (word === "ON") throw new Refusal("ERR client tracking is not supported; read again instead");
  reply.simpleString("OK");
}

function trackingInfo(_: RespConnection, __: CommandArguments, reply: RespWriter): void {
  reply.mapHeader(3);
  reply.bulkText("flags");
  reply.setHeader(1);
  reply.bulkText("off");
  reply.bulkText("redirect");
  reply.integer(-1);
  reply.bulkText("prefixes");
  reply.arrayHeader(0);
}

/** CLIENT UNBLOCK. Always replies 0: it does not end the wait of Q.LOCK, Q.AWAIT or Q.EVENTS. */
function unblock(_: RespConnection, args: CommandArguments, reply: RespWriter): void {
  if (args.length > 4) throw syntaxError();
  if (args.length === 4 && !["TIMEOUT", "ERROR"].includes(keywordAt(args, 3))) {
    throw new Refusal("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR");
  }
  integerAt(args, 2);
  reply.integer(0);
}

function setNoEvict({ client }: RespConnection, args: CommandArguments, reply: RespWriter): void {
  const word = keywordAt(args, 2);
  if (word !== "ON" && word !== "OFF") throw syntaxError();
  client.isNoEvict = word === "ON";
  reply.simpleString("OK");
}

const killUsage =
  "kill (address | ID clientid | TYPE (NORMAL | MASTER | REPLICA | PUBSUB) | USER username | ADDR address | LADDR address | " +
  "SKIPME (YES | NO)) [filter ...]";

type LocalRun = (connection: RespConnection, args: CommandArguments, reply: RespWriter) => void;

const clientFlags: readonly CommandFlag[] = ["noscript", "loading", "stale"];
const adminFlags: readonly CommandFlag[] = ["admin", ...clientFlags];

/** Builds the row of a subcommand. `usage` is its name followed by its arguments. */
function subcommand(
  usage: string,
  arity: number,
  since: string,
  summary: string,
  run: LocalRun | Extract<CommandEntry["action"], { readonly type: "flow" }>,
  flags: readonly CommandFlag[] = clientFlags,
): CommandEntry {
  const [name, ...syntax] = usage.split(" ");
  return {
    name: `client|${name}`,
    syntax: syntax.join(" "),
    arity,
    flags,
    group: "connection",
    since,
    summary,
    complexity: "O(1)",
    action: typeof run === "function" ? { type: "local", run } : run,
  };
}

const subcommands: readonly CommandEntry[] = [
  subcommand("id", 2, "5.0.0", "Return the client ID of this connection", ({ client }, _, reply) =>
    reply.integer(client.id),
  ),
  subcommand("info", 2, "6.2.0", "Describe this connection", (connection, _, reply) =>
    reply.verbatim(describeClient(connection)),
  ),
  subcommand(
    "list [TYPE (NORMAL | MASTER | REPLICA | PUBSUB)] [ID clientid [clientid ...]]",
    -2,
    "2.4.0",
    "Describe the open connections",
    list,
    adminFlags,
  ),
  subcommand("getname", 2, "2.6.9", "Get the name of this connection", ({ client }, _, reply) =>
    client.name === "" ? reply.null() : reply.bulkText(client.name),
  ),
  subcommand("setname name", 3, "2.6.9", "Set the name of this connection", ({ client }, args, reply) => {
    client.name = nameAt(args, 2);
    reply.simpleString("OK");
  }),
  subcommand(
    "setinfo (LIB-NAME name | LIB-VER version)",
    4,
    "7.2.0",
    "Set information about the client library",
    setInfo,
  ),
  subcommand(
    "no-evict ON | OFF",
    3,
    "7.0.0",
    "Accepted without effect: if memory runs out, the client that uses most is disconnected",
    setNoEvict,
    adminFlags,
  ),
  subcommand(killUsage, -3, "2.4.0", "Close connections", kill, adminFlags),
  subcommand(
    "reply ON | OFF | SKIP",
    3,
    "3.2.0",
    "Choose whether the server replies to commands",
    { type: "flow", run: setReplies },
    [...clientFlags, "no_multi"],
  ),
  subcommand("tracking OFF", -3, "6.0.0", "Accepted: clients are never told of changed keys", setTracking),
  subcommand("trackinginfo", 2, "6.2.0", "Return that no keys are tracked for this connection", trackingInfo),
  subcommand("getredir", 2, "6.0.0", "Return -1: no keys are tracked", (_, __, reply) => reply.integer(-1)),
  subcommand(
    "unblock clientid [TIMEOUT | ERROR]",
    -3,
    "5.0.0",
    "Return 0: it cannot end a wait for a lock or an event",
    unblock,
    adminFlags,
  ),
];

export const clientCommands: readonly CommandEntry[] = [
  container(
    { name: "client", group: "connection", since: "2.4.0", summary: "Show and change connections" },
    subcommands,
  ),
];
