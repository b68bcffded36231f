/** A warning as the webhook gets it, signed as Standard Webhooks 1.0.0 says (https://www.standardwebhooks.com). */
import { createHash, createHmac } from "node:crypto";
import { warnedName, type Warning } from "@quipu/state";

export interface WebhookMessage {
  /** The same in each attempt, whichever node makes it. */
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

/** Without the number of the shard, which changes when the counter moves to a new one. */
function idOf({ database, key, position, atMs }: Warning): string {
  const name = `${database} ${position.lsn} ${position.index} ${atMs} `;
  return `warning_${createHash("sha256").update(name).update(key).digest("hex").slice(0, 32)}`;
}

/** Names that are no text come as Base64, too. */
function textOf(name: "key" | "field", bytes: Uint8Array): Readonly<Record<string, string>> {
  const text = new TextDecoder().decode(bytes);
  const isText = Buffer.compare(Buffer.from(text), bytes) === 0;
  return isText ? { [name]: text } : { [name]: text, [`${name}Base64`]: Buffer.from(bytes).toString("base64") };
}

/** `wallMs`: of this attempt. Receivers refuse old ones, so that nobody can repeat what he has overheard. */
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
