/**
 * Builds the webhook message for a warning, signed according to Standard Webhooks 1.0.0
 * (https://www.standardwebhooks.com).
 */
import { createHash, createHmac } from "node:crypto";
import { warnedName, type Warning } from "@quipu/state";

export interface WebhookMessage {
  /** The message's id. It is the same in every attempt, whichever node makes it. */
  readonly id: string;
  readonly body: string;
}

export function messageOf(shard: number, warning: Warning): WebhookMessage {
  const { position, atMs, end, value, limit } = warning;
  const { database, key, field } = warnedName(warning);
  const data = {
    database,
    ...textOf("key", key),
    ...(field === null ? {} : textOf("field", field)),
    value: value.toString(),
    limit: limit.toString(),
    shard,
    position: position.lsn.toString(),
  };
  const body = JSON.stringify({ type: `counter.${end}`, timestamp: new Date(atMs).toISOString(), data });
  return { id: idOf(warning), body };
}

/** Derives the id of a message. It omits the shard's number, which changes when a split moves the counter. */
function idOf({ database, key, position, atMs }: Warning): string {
  const name = `${database} ${position.lsn} ${position.index} ${atMs} `;
  return `warning_${createHash("sha256").update(name).update(key).digest("hex").slice(0, 32)}`;
}

/** Returns the JSON fields for a name. A name that is not UTF-8 is also given in Base64. */
function textOf(name: "key" | "field", bytes: Uint8Array): Readonly<Record<string, string>> {
  const text = new TextDecoder().decode(bytes);
  const isText = Buffer.compare(Buffer.from(text), bytes) === 0;
  return isText ? { [name]: text } : { [name]: text, [`${name}Base64`]: Buffer.from(bytes).toString("base64") };
}

/**
 * Returns the signed headers. `wallMs` is the time of this attempt; receivers refuse old messages, which prevents
 * replay attacks.
 */
export function headersOf(
  { id, body }: WebhookMessage,
  wallMs: number,
  secrets: readonly Uint8Array[],
): Readonly<Record<string, string>> {
  const seconds = Math.floor(wallMs / 1000);
  const sign = (secret: Uint8Array): string =>
    `v1,${createHmac("sha256", secret).update(`${id}.${seconds}.${body}`).digest("base64")}`;
  return {
    "content-type": "application/json",
    "webhook-id": id,
    "webhook-timestamp": String(seconds),
    "webhook-signature": secrets.map(sign).join(" "),
  };
}
