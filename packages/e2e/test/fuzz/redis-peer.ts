/** A connection to a real Redis, which can also list its keys and copy those of a node. */
import { once } from "node:events";
import { connect, type Socket } from "node:net";
import { startRedis } from "@quipu/processes";
import { membersText, type StoredKey } from "@quipu/state/testing";
import { hasRedis } from "@quipu/testkit/fixtures/has-redis";
import { encode, Inbox, type Reply } from "./reply.ts";
import type { Words } from "./request.ts";

/** Returns [database, key, field, value, expiry, type] for each key and field; false for what an entry does not have. */
const listKeys = `
local all = {}
for database = 0, 15 do
  redis.call('SELECT', database)
  for _, key in ipairs(redis.call('KEYS', '*')) do
    local kind = redis.call('TYPE', key).ok
    local value = kind == 'string' and redis.call('GET', key)
      or kind ~= 'hash' and redis.call('ZUNION', 1, key, 'WEIGHTS', kind == 'set' and 0 or 1, 'WITHSCORES')
    all[#all + 1] = {database, key, false, value, redis.call('PEXPIRETIME', key), kind}
    local fields = kind == 'hash' and redis.call('HGETALL', key) or {}
    for at = 1, #fields, 2 do all[#all + 1] = {database, key, fields[at], fields[at + 1], -1, 'string'} end
  end
end
return all`;

class RedisConnection {
  readonly socket: Socket;
  readonly #inbox = new Inbox();

  constructor(port: number) {
    this.socket = connect({ port, host: "127.0.0.1", noDelay: true });
    this.socket.on("data", (chunk: Buffer) => this.#inbox.receive(chunk));
  }

  async send(lines: readonly Words[]): Promise<readonly Reply[]> {
    this.socket.write(encode(lines));
    const signal = AbortSignal.timeout(60_000);
    while (this.#inbox.replies.length < lines.length) await once(this.socket, "data", { signal });
    return this.#inbox.replies.splice(0);
  }
}

export class RedisPeer {
  readonly #client: RedisConnection;
  /** For the test's own commands, so that they leave the client's database and protocol alone. */
  readonly #control: RedisConnection;

  readonly #server: Awaited<ReturnType<typeof startRedis>>;

  constructor(server: Awaited<ReturnType<typeof startRedis>>) {
    const [port = 0] = server.ports;
    this.#server = server;
    this.#client = new RedisConnection(port);
    this.#control = new RedisConnection(port);
  }

  send(lines: readonly Words[]): Promise<readonly Reply[]> {
    return this.#client.send(lines);
  }

  async clear(): Promise<void> {
    await this.send([["RESET"], ["FLUSHALL"], ["SCRIPT", "FLUSH"]]);
  }

  async keys(): Promise<readonly StoredKey[]> {
    const [reply] = await this.#control.send([["EVAL", listKeys, "0"]]);
    return (reply?.items ?? []).map(({ items }) => {
      const [database, key, field = null, value = null, expiresAtMs, kind] = items.map(({ type, text }) =>
        type === "_" ? null : text,
      );
      const pairs = (items[3]?.items ?? []).map(({ text }) => text);
      const members = pairs.flatMap((member, at) =>
        at % 2 === 0 ? [[member, Number(pairs[at + 1]?.replace("inf", "Infinity"))] as const] : [],
      );
      const unbounded = { type: kind ?? "", ordinal: 0, held: "0" };
      return {
        database: Number(database),
        key: key ?? "",
        field,
        value: members.length > 0 ? membersText(members) : value,
        expiresAtMs: Number(expiresAtMs),
        ...unbounded,
      };
    });
  }

  /** Replaces all keys. */
  async load(keys: readonly StoredKey[]): Promise<void> {
    const inDatabase = (database: number, ...words: Words): Words[] => [["SELECT", `${database}`], words];
    const values = keys
      .toSorted((left, right) => left.ordinal - right.ordinal)
      .flatMap(({ database, key, field, value, type }) => {
        if (value === null) return [];
        if (type !== "string")
          return (JSON.parse(value) as [string, string][]).flatMap(([member, score]) =>
            type === "set"
              ? inDatabase(database, "SADD", key, member)
              : inDatabase(database, "ZADD", key, score, member),
          );
        return field === null
          ? inDatabase(database, "SET", key, value)
          : inDatabase(database, "HSET", key, field, value);
      });
    const expiries = keys
      .filter(({ expiresAtMs }) => expiresAtMs >= 0)
      .flatMap(({ database, key, expiresAtMs }) => inDatabase(database, "PEXPIREAT", key, `${expiresAtMs}`));
    await this.#control.send([["FLUSHALL"], ...values, ...expiries]);
  }

  async stop(): Promise<void> {
    this.#client.socket.destroy();
    this.#control.socket.destroy();
    await this.#server.stop();
  }
}

/** Undefined: redis-server 7.0 is not installed. */
export async function startRedisPeer(): Promise<RedisPeer | undefined> {
  return hasRedis() ? new RedisPeer(await startRedis()) : undefined;
}
