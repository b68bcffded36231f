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
import { commandRows, container } from "../base/command-rows.ts";
import { setOf, writeTree } from "../base/reply-tree.ts";
import { nameAt } from "./connection.ts";

function list(connection: RespConnection, args: CommandArguments, reply: RespWriter): void {
  let matches = (_: RespConnection): boolean => true;
  if (args.length > 2) {
    const filter = keywordAt(args, 2);
    if (filter === "TYPE" && args.length === 4) {
      const type = clientTypeAt(args, 3);
      matches = (other) => type === typeOf(other);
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

const typeOf = ({ transaction }: RespConnection): string => (transaction.isSubscribed ? "pubsub" : "normal");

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
  if (args.length > namesMax) throw new Refusal(`OVERLOADED use at most ${namesMax / 2} filters at a time`);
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
      return (other) => type === typeOf(other);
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
  if (word === "ON") throw new Refusal("ERR client tracking is not supported; read the key again instead");
  reply.simpleString("OK");
}

function trackingInfo(_: RespConnection, __: CommandArguments, reply: RespWriter): void {
  writeTree(reply, { flags: setOf(["off"]), redirect: -1, prefixes: [] });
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

const killSyntax =
  "(address | ID clientid | TYPE (NORMAL | MASTER | REPLICA | PUBSUB) | USER username | ADDR address | LADDR address | " +
  "SKIPME (YES | NO)) [filter ...]";

const clientFlags: readonly CommandFlag[] = ["noscript", "loading", "stale"];
const adminFlags: readonly CommandFlag[] = ["admin", ...clientFlags];

const subcommands: readonly CommandEntry[] = commandRows({ group: "connection", flags: clientFlags }, [
  {
    name: "client|id",
    since: "5.0.0",
    summary: "Return the connection's ID",
    run: ({ client }, _, reply) => reply.integer(client.id),
  },
  {
    name: "client|info",
    since: "6.2.0",
    summary: "Describe this connection",
    run: (connection, _, reply) => reply.verbatim(describeClient(connection)),
  },
  {
    name: "client|list",
    syntax: "[TYPE (NORMAL | MASTER | REPLICA | PUBSUB)] [ID clientid [clientid ...]]",
    flags: adminFlags,
    since: "2.4.0",
    summary: "List open connections",
    run: list,
  },
  {
    name: "client|getname",
    since: "2.6.9",
    summary: "Get the connection's name",
    run: ({ client }, _, reply) => (client.name === "" ? reply.null() : reply.bulkText(client.name)),
  },
  {
    name: "client|setname",
    syntax: "name",
    since: "2.6.9",
    summary: "Set the connection's name",
    run: ({ client }, args, reply) => {
      client.name = nameAt(args, 2);
      reply.simpleString("OK");
    },
  },
  {
    name: "client|setinfo",
    syntax: "(LIB-NAME name | LIB-VER version)",
    since: "7.2.0",
    summary: "Set client library information",
    run: setInfo,
  },
  {
    name: "client|no-evict",
    syntax: "ON | OFF",
    flags: adminFlags,
    since: "7.0.0",
    summary: "Accepted, but has no effect",
    run: setNoEvict,
  },
  {
    name: "client|kill",
    syntax: killSyntax,
    flags: adminFlags,
    since: "2.4.0",
    summary: "Close connections",
    run: kill,
  },
  {
    name: "client|reply",
    syntax: "ON | OFF | SKIP",
    flags: [...clientFlags, "no_multi"],
    since: "3.2.0",
    summary: "Turn replies on or off",
    action: { type: "flow", run: setReplies },
  },
  {
    name: "client|tracking",
    syntax: "OFF",
    arity: -3,
    since: "6.0.0",
    summary: "Accepted; tracking is always off",
    run: setTracking,
  },
  {
    name: "client|trackinginfo",
    since: "6.2.0",
    summary: "Report that no keys are tracked",
    run: trackingInfo,
  },
  {
    name: "client|getredir",
    since: "6.0.0",
    summary: "Return -1: no keys are tracked",
    run: (_, __, reply) => reply.integer(-1),
  },
  {
    name: "client|unblock",
    syntax: "clientid [TIMEOUT | ERROR]",
    flags: adminFlags,
    since: "5.0.0",
    summary: "Return 0: lock and event waits cannot be unblocked",
    run: unblock,
  },
]);

export const clientCommands: readonly CommandEntry[] = [
  container(
    { name: "client", group: "connection", since: "2.4.0", summary: "Inspect and manage connections" },
    subcommands,
  ),
];
