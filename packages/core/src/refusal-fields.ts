/**
 * The fields of a refusal, which tell a program why nothing was done. Over the Redis protocol they are the last word of
 * the error, in the form of a URL's query: `key=quota:42&bound=max&available=3`.
 */

/** The reason for a refusal. Only the fields that apply are set. Times are in milliseconds since the Unix epoch. */
export interface RefusalFields {
  /** The counter or hash that has refused; for a hold that has ended, its id. Percent-encoded if it is not UTF-8. */
  readonly key: string;
  /** The field of the hash. */
  readonly field?: string;
  /** Set if only the first 1,024 bytes of `key` or `field` are given. */
  readonly isTruncated?: true;
  /** OUT_OF_BOUNDS: the bound that the change would cross. */
  readonly bound?: "min" | "max";
  /** OUT_OF_BOUNDS: what is left until that bound, without what other holds have reserved. Negative beyond it. */
  readonly available?: bigint;
  /** OUT_OF_BOUNDS: the end of the counter's present window. With a rate, the time at which the amount fits. */
  readonly windowEndMs?: number;
  /** OUT_OF_BOUNDS: the earliest end of a hold on the counter. */
  readonly holdEndMs?: number;
  /** OUT_OF_BOUNDS: set if the amount is more than the burst of a rate, so that no retry can succeed. */
  readonly neverFits?: true;
  /** HOLD_ENDED and GONE: how the hold has ended. `gone` means that the counter `key` no longer exists. */
  readonly state?: "settled" | "released" | "expired" | "gone";
  /** The index of the operation that has refused a transaction, from 0. Conditions do not count. */
  readonly operation?: number;
}

/** The most bytes of a key or field in a refusal. Refusals are stored, and a line of RESP has at most 64 KiB. */
export const refusedNameBytesMax = 1_024;

const byteTexts = Array.from({ length: 256 }, (_, byte) => {
  const character = String.fromCharCode(byte);
  return /[\w:.{}/@~-]/.test(character) ? character : `%${byte.toString(16).padStart(2, "0")}`;
});

/** Returns the first fields of a refusal, which name a key and perhaps a field. */
export function refusedNameText(key: Uint8Array, field?: Uint8Array): string {
  const text = field === undefined ? `key=${escapedName(key)}` : `key=${escapedName(key)}&field=${escapedName(field)}`;
  return Math.max(key.length, field?.length ?? 0) > refusedNameBytesMax ? `${text}&isTruncated=true` : text;
}

/** Percent-encodes the first {@link refusedNameBytesMax} bytes of a name, for an error message. */
export function escapedName(name: Uint8Array): string {
  let text = "";
  for (let at = 0; at < name.length && at < refusedNameBytesMax; at++) text += byteTexts[name[at] as number] as string;
  return text;
}

function decoded(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

/** Divides the text of an error reply into its message and its fields, which are empty if it has none. */
export function splitRefusal(text: string): readonly [message: string, fields: string] {
  const at = text.lastIndexOf(" ");
  const hasFields = text.startsWith(" key=", at) && /^(OUTOFBOUNDS|HELD|GONE|HOLDENDED|CONFLICT) /.test(text);
  return hasFields ? [text.slice(0, at), text.slice(at + 1)] : [text, ""];
}

/** Parses the fields of a refusal, and ignores unknown ones. Returns undefined if there are none. */
export function parseRefusalFields(text: string): RefusalFields | undefined {
  if (text === "") return undefined;
  const fields: { key: string; [name: string]: unknown } = { key: "" };
  for (const pair of text.split("&")) {
    const [name = "", value = ""] = pair.split("=");
    if (["key", "field", "bound", "state"].includes(name)) fields[name] = decoded(value);
    else if (["windowEndMs", "holdEndMs", "operation"].includes(name)) fields[name] = Number(value);
    else if (name === "available" && /^-?\d{1,19}$/.test(value)) fields[name] = BigInt(value);
    else if (name === "isTruncated" || name === "neverFits") fields[name] = true;
  }
  // Loggers pass errors to JSON.stringify, which refuses a bigint.
  return Object.defineProperty(fields, "toJSON", { value: toJSON });
}

function toJSON(this: RefusalFields): object {
  return { ...this, available: this.available?.toString() };
}
