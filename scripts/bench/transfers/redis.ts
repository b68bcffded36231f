/** ioredis: two adds in a MULTI, with automatic pipelining. */
import { Redis } from "ioredis";
import type { TransferClient } from "./transfer-client.ts";

export function openRedisBank(ports: readonly number[]): TransferClient {
  const redis = new Redis({ port: ports[0] ?? 0, host: "127.0.0.1" });
  return {
    open: (accounts, balance) =>
      redis.mset(new Map(accounts.map((account) => [account, balance]))).then(() => undefined),
    transfer: (from, to, amount) => redis.multi().decrby(from, amount).incrby(to, amount).exec(),
    balances: async (accounts) => (await redis.mget(...accounts)).map((balance) => BigInt(balance ?? "0")),
    close: () => redis.quit(),
  };
}
