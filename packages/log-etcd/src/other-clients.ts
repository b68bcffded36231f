/** Finds out whether etcd has clients other than Quipu. Other clusters of Quipu don't count: none of them reads history. */
import { QuipuError } from "@quipu/core";
import type { EtcdClient } from "./client.ts";
import { bytesOf, endOfPrefix, isNote, keyOf, range, type RangeReply } from "./wire.ts";

/** As a key, the first one. As the end of a range, no end. */
const boundless = "\0";
/** A prefix holds only these names (service.ts). */
const ownName = /(?<=\/)(?:format$|blob\/|log\/|register\/)/g;

/** Describes a sign of other clients, or returns undefined if all keys are Quipu's. */
export async function signOfOthers(client: EtcdClient, prefix: string): Promise<string | undefined> {
  try {
    // etcd counts the keys of a range whatever its limit, and the own prefix may have very many.
    const key =
      (await foreignKey(client, boundless, prefix)) ?? (await foreignKey(client, endOfPrefix(prefix), boundless));
    return key === undefined
      ? undefined
      : `etcd has keys of other clients, such as ${JSON.stringify(key.slice(0, 100))}`;
  } catch (error) {
    if (!(error instanceof QuipuError) || !error.message.includes("permission denied")) throw error;
    return "Quipu's user may not see whether etcd has keys of other clients";
  }
}

async function foreignKey(client: EtcdClient, start: string, end: string): Promise<string | undefined> {
  for (let from = start; ;) {
    const request = { ...range(from, end, 1), keys_only: true };
    const { kvs = [] } = await client.call<RangeReply>("read", "/v3/kv/range", request);
    if (kvs[0] === undefined) return undefined;
    const key = keyOf(kvs[0]);
    const prefix = await prefixOfCluster(client, key);
    if (prefix === undefined) return key;
    from = endOfPrefix(prefix);
  }
}

/** Returns the prefix of the cluster that the key belongs to. */
async function prefixOfCluster(client: EtcdClient, key: string): Promise<string | undefined> {
  for (const { index } of key.matchAll(ownName)) {
    const prefix = key.slice(0, index);
    const { kvs = [] } = await client.call<RangeReply>("read", "/v3/kv/range", range(`${prefix}format`));
    if (kvs[0] !== undefined && isNote("cluster", bytesOf(kvs[0]))) return prefix;
  }
  return undefined;
}
