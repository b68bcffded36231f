/** Commands about the connection: PING, HELLO, AUTH, SELECT, RESET, QUIT. quipu.ts has the read mode. */
import type { RespWriter } from "@quipu/protocol";
import { type CommandArguments, int64At, integerAt, keywordAt, Refusal, textAt, wrongArity } from "@quipu/state/redis";
import { databaseCount } from "../../common/limits.ts";
import { everyone } from "../../users/rights.ts";
import { tooManyConnections } from "../../users/user-connections.ts";
import { commandRows } from "../base/command-rows.ts";
import type { CommandEntry, RespConnection } from "../base/connection-interface.ts";
import { replyAfter } from "../base/deferred-reply.ts";
import { compatibleRedisVersion } from "../base/redis-version.ts";
import { writeTree } from "../base/reply-tree.ts";

/** More frequent heartbeats would let waiting clients keep a node busy, and rarer ones are of no use. */
const heartbeatMsMin = 100;
const heartbeatMsMax = 60_000;

const wrongPassText = "WRONGPASS invalid username-password pair or user is disabled.";

const nameText = "ERR Client names cannot contain spaces, newlines or special characters.";

/** Each connection keeps its names, and they do not count as its memory. */
const nameBytesMax = 1_024;

/** Parses the name of a client or library. It appears in CLIENT LIST, where fields are separated by spaces. */
export function nameAt(args: CommandArguments, index: number, refusal: string = nameText): string {
  const name = textAt(args, index);
  if (name.length > nameBytesMax) throw new Refusal(`ERR The name is longer than ${nameBytesMax} bytes.`);
  if (/[^!-~]/.test(name)) throw new Refusal(refusal);
  return name;
}

/** Logs the client in, or throws a Refusal. The user's token serves as the password. */
function authenticate(connection: RespConnection, name: string, token: string): void {
  const { users } = connection.server;
  const user = users.find(name, token);
  if (user === undefined && users.areRequired && !users.areKnown) {
    throw new Refusal("LOADING Quipu is still loading its users");
  }
  if (user === undefined) {
    connection.server.failedLogins.warn({ protocol: "resp", address: connection.client.address });
    throw new Refusal(wrongPassText);
  }
  if (!connection.hasRoomAs(user)) throw new Refusal(`ERR max number of clients reached: ${tooManyConnections(user)}`);
  connection.login(user);
}

function auth(connection: RespConnection, args: CommandArguments, reply: RespWriter): void {
  if (args.length > 3) throw new Refusal("ERR syntax error");
  if (args.length === 2 && !connection.server.users.areRequired) {
    throw new Refusal(
      "ERR AUTH <password> called without any password configured for the default user. " +
        "Are you sure your configuration is correct?",
    );
  }
  authenticate(connection, args.length === 3 ? textAt(args, 1) : "default", textAt(args, args.length - 1));
  reply.simpleString("OK");
}

function hello(connection: RespConnection, args: CommandArguments, reply: RespWriter): void {
  let version: 2 | 3 | undefined;
  if (args.length > 1) {
    const asked = integerAt(args, 1, "ERR Protocol version is not an integer or out of range");
    if (asked !== 2 && asked !== 3) throw new Refusal("NOPROTO unsupported protocol version");
    version = asked;
  }
  let credentials: readonly [user: string, token: string] | undefined;
  let name: string | undefined;
  let heartbeatMs = 0;
  for (let index = 2; index < args.length;) {
    const option = keywordAt(args, index);
    if (option === "AUTH" && index + 2 < args.length) {
      credentials = [textAt(args, index + 1), textAt(args, index + 2)];
      index += 3;
    } else if (option === "SETNAME" && index + 1 < args.length) {
      name = nameAt(args, index + 1);
      index += 2;
    } else if (option === "HEARTBEAT" && version === 3 && index + 1 < args.length) {
      heartbeatMs = Math.min(Math.max(integerAt(args, index + 1), heartbeatMsMin), heartbeatMsMax);
      index += 2;
    } else {
      throw new Refusal(`ERR Syntax error in HELLO option '${textAt(args, index)}'`);
    }
  }
  if (credentials !== undefined) authenticate(connection, ...credentials);
  if (connection.client.user === undefined) {
    throw new Refusal(
      "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> " +
        "<pass> option can be used to authenticate the client and select the RESP protocol version at the same time",
    );
  }
  if (name !== undefined) connection.client.name = name;
  if (version !== undefined) {
    connection.protocol = version;
    connection.client.heartbeatMs = heartbeatMs;
  }
  reply.version = connection.protocol;
  writeTree(reply, {
    // Clients use this name to know what to expect. The field quipu_version of INFO identifies the real server.
    server: "redis",
    version: compatibleRedisVersion,
    proto: connection.protocol,
    id: connection.client.id,
    mode: connection.server.cluster === undefined ? "standalone" : "cluster",
    role: "master",
    modules: [],
  });
}

function reset(connection: RespConnection, _: CommandArguments, reply: RespWriter): void {
  const { client } = connection;
  connection.transaction.end();
  connection.transactionChanged();
  client.name = "";
  client.database = 0;
  client.isNoEvict = false;
  client.heartbeatMs = 0;
  client.readMode = { type: "linearizable" };
  connection.protocol = 2;
  reply.version = 2;
  connection.setReplyMode("on");
  connection.login(connection.server.users.areRequired ? undefined : everyone);
  reply.simpleString("RESET");
}

function select(connection: RespConnection, args: CommandArguments, reply: RespWriter): void {
  const database = int64At(args, 1);
  if (database < -(2 ** 31) || database >= 2 ** 31) {
    throw new Refusal("ERR value is out of range, value must between -2147483648 and 2147483647");
  }
  if (database !== 0 && connection.server.cluster !== undefined) {
    throw new Refusal("ERR SELECT is not allowed in cluster mode");
  }
  if (database < 0 || database >= databaseCount) throw new Refusal("ERR DB index is out of range");
  connection.client.database = Number(database);
  reply.simpleString("OK");
}

export const connectionCommands: readonly CommandEntry[] = commandRows({ group: "connection" }, [
  {
    name: "ping",
    syntax: "[message]",
    flags: ["fast"],
    since: "1.0.0",
    summary: "Ping the server",
    run({ transaction, protocol }, args, reply) {
      if (args.length > 2) throw new Refusal(wrongArity("ping"));
      if (transaction.isSubscribed && protocol === 2) writeTree(reply, ["pong", args[1] ?? ""]);
      else if (args.length === 2) reply.bulk(args[1] as Uint8Array);
      else reply.simpleString("PONG");
    },
  },
  {
    name: "echo",
    syntax: "message",
    flags: ["loading", "stale", "fast"],
    since: "1.0.0",
    summary: "Echo the given string",
    run: (_, args, reply) => reply.bulk(args[1] as Uint8Array),
  },
  {
    name: "hello",
    syntax: "[protover [AUTH username password] [SETNAME clientname]]",
    flags: ["noscript", "loading", "stale", "fast", "no_auth", "no_multi", "allow_busy"],
    since: "6.0.0",
    summary: "Handshake with the server",
    action: { type: "local", isBarrier: true, run: hello },
  },
  {
    name: "auth",
    syntax: "[username] password",
    flags: ["noscript", "loading", "stale", "fast", "no_auth", "no_multi", "allow_busy"],
    since: "1.0.0",
    summary: "Authenticate with a token",
    complexity: "O(N) where N is the number of tokens",
    // Earlier commands may not be in the log yet, and must get there under the name of their own user.
    action: { type: "local", isBarrier: true, run: auth },
  },
  {
    name: "select",
    syntax: "index",
    flags: ["loading", "stale", "fast"],
    since: "1.0.0",
    summary: "Select a database",
    run: select,
  },
  {
    name: "reset",
    flags: ["noscript", "loading", "stale", "fast", "no_auth", "allow_busy"],
    since: "6.2.0",
    summary: "Reset the connection",
    action: {
      type: "flow",
      isImmediate: true,
      mustWait: (connection) => connection.pendingOrdered > 0,
      run(connection, args) {
        // RESET turns replies on again, starting with its own.
        if (connection.replyMode === "off") connection.setReplyMode("on");
        const write = (reply: RespWriter): void => reset(connection, args, reply);
        const ended = connection.transaction.isSubscribed ? connection.subscriptions?.end() : undefined;
        if (ended === undefined) connection.replyLocally(write);
        else
          replyAfter(
            connection,
            ended.then(() => write),
          );
      },
    },
  },
  {
    name: "quit",
    arity: -1,
    flags: ["noscript", "loading", "stale", "fast", "no_auth", "allow_busy"],
    since: "1.0.0",
    summary: "Close the connection",
    action: {
      type: "flow",
      isImmediate: true,
      run(connection) {
        connection.replyLocally((reply) => reply.simpleString("OK"));
        connection.closeWhenAnswered();
      },
    },
  },
]);
