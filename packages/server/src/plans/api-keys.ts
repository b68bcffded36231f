/**
 * The API keys of customers, for proxies. Each is an ordinary key, named after the SHA-256 of the API key, whose value is
 * the customer. So rights, backups and splits cover them, and the API key itself is never stored.
 */
import { hash } from "node:crypto";
import { encodeUtf8 } from "@quipu/protocol";
import { readNow, readStale, type RequestHandler } from "@quipu/shard";
import type { OutcomeValue } from "@quipu/state";
import { errorOf, integerText, textOf } from "../common/outcome-values.ts";

/** No limit's name begins with a dot. */
export const apiKeyPrefix = (prefix: string): string => `${prefix}.key:`;

/** `header` has a character for each byte, as Node.js reads headers. */
export function hashOfApiKey(header: string): string {
  return hash("sha256", Buffer.from(header, "latin1"), "hex");
}

/** Converts a stored value. A name such as 4711 is stored as an integer. */
export function customerIn(outcome: OutcomeValue): string | null {
  if (outcome.type === "error") throw errorOf(outcome);
  return textOf(outcome) ?? integerText(outcome);
}

/**
 * Returns the customer of an API key, or null. This node's replica answers for a key that it knows, which takes no round
 * trip, and works while the shard has no leader.
 */
export async function findCustomer(
  handler: RequestHandler,
  database: number,
  prefix: string,
  keyHash: string,
): Promise<string | null> {
  const read = { type: "get", database, key: encodeUtf8(apiKeyPrefix(prefix) + keyHash) } as const;
  return customerIn((await readStale(handler, read)).outcome) ?? customerIn((await readNow(handler, read)).outcome);
}
