/** The chain of a virtual log as a value: its encoding in the metadata store, and its allowed changes. */
import { invariant, lsn, type Lsn, QuipuError, requireSupported } from "@quipu/core";
import type { Chain, LogletName } from "../loglet.ts";

const format = 1;

/** The stored form; the version is that of the register. */
interface StoredChain {
  readonly segments: readonly StoredSegment[];
  readonly next?: NonNullable<Chain["next"]>;
}

interface StoredSegment extends LogletName {
  readonly base: number;
  readonly jumpsTo?: number;
  readonly end?: number;
}

export function encodeChain({ segments, next }: Chain): Uint8Array {
  return new TextEncoder().encode(JSON.stringify({ format, segments, next }));
}

/** Throws LOG_CORRUPT if the bytes are not a valid chain, and VERSION_TOO_OLD or VERSION_TOO_NEW for another format. */
export function decodeChain(key: string, version: number, bytes: Uint8Array): Chain {
  let stored: unknown;
  try {
    stored = JSON.parse(new TextDecoder().decode(bytes));
  } catch (error) {
    throw new QuipuError("LOG_CORRUPT", `the chain ${key} is not JSON`, { cause: error });
  }
  const found = (stored as { readonly format?: unknown } | null)?.format;
  if (typeof found === "number") requireSupported(`the chain ${key} has format`, found, format);
  if (!isStoredChain(stored)) throw new QuipuError("LOG_CORRUPT", `the chain ${key} has no segments`);
  const fault = chainFault(stored.segments);
  if (fault !== undefined) throw new QuipuError("LOG_CORRUPT", `the chain ${key}: ${fault}`);
  return {
    version,
    segments: stored.segments.map(({ base, engine, parameters, jumpsTo, end }) => ({
      base: lsn(base),
      ...(jumpsTo === undefined ? {} : { jumpsTo: lsn(jumpsTo) }),
      engine,
      parameters,
      ...(end === undefined ? {} : { end: lsn(end) }),
    })),
    ...(stored.next === undefined ? {} : { next: stored.next }),
  };
}

/** Asserts that segments are contiguous and only the last one is open. */
function checkChain(chain: Chain): void {
  const fault = chainFault(chain.segments);
  invariant(fault === undefined, `V1: ${fault}`);
}

function chainFault(segments: readonly StoredSegment[]): string | undefined {
  for (const [i, { base, jumpsTo = base, end }] of segments.entries()) {
    const next = segments[i + 1];
    if (!(Number.isSafeInteger(base) && base >= 1)) return `segment ${i} begins at ${base}`;
    if (!(Number.isSafeInteger(jumpsTo) && jumpsTo >= base)) return `segment ${i} jumps to ${jumpsTo}`;
    if (end !== next?.base) return `segment ${i} ends at ${end}, the next one begins at ${next?.base}`;
    if (end !== undefined && end < base) return `segment ${i} ends before it begins`;
  }
  return undefined;
}

/** The first chain of a log that begins at `base`. */
export function bootstrappedChain(base: Lsn, first: LogletName): Chain {
  return { version: 1, segments: [{ base, ...first }] };
}

/** The chain with a switch to `next` in progress. */
export function announced(chain: Chain, next: LogletName): Chain {
  invariant(chain.next === undefined, "V3: another switch is in progress");
  return { version: chain.version + 1, segments: chain.segments, next };
}

/** The chain after a switch: the last segment ends at `end`, and the prepared loglet follows. */
export function extended(chain: Chain, end: Lsn): Chain {
  const { next } = chain;
  invariant(next !== undefined, "V3: no successor is prepared");
  const closed = chain.segments.map((segment, i) => (i === chain.segments.length - 1 ? { ...segment, end } : segment));
  const { jumpsTo = end, ...name } = next;
  const open = { base: end, ...name, ...(jumpsTo > end && { jumpsTo }) };
  const after: Chain = { version: chain.version + 1, segments: [...closed, open] };
  checkChain(after);
  return after;
}

/** The chain without its first `count` segments, all of which are sealed. */
export function without(chain: Chain, count: number): Chain {
  const segments = chain.segments.slice(count);
  invariant(segments.length > 0, "V5: the open segment cannot be removed");
  return { ...chain, version: chain.version + 1, segments };
}

type Beginning = { readonly base: number; readonly jumpsTo?: number | undefined };

/** Returns the position in the log for a position in the segment's loglet. 0 gives the last one before the segment. */
export function positionInLog({ base, jumpsTo = base }: Beginning, position: number): Lsn {
  return lsn(position === 0 ? base - 1 : jumpsTo - 1 + position);
}

/** The reverse of {@link positionInLog}. Positions before the first record give 0. */
export function positionInLoglet({ base, jumpsTo = base }: Beginning, position: number): Lsn {
  return lsn(Math.max(0, position - jumpsTo + 1));
}

/** A key that is equal for two names of the same loglet. */
export function nameOf({ engine, parameters }: LogletName): string {
  return JSON.stringify([engine, parameters]);
}

/** True if the loglet is in the chain or is its prepared successor. */
export function isNamed({ segments, next }: Chain, name: LogletName): boolean {
  return [...segments, ...(next === undefined ? [] : [next])].some((each) => nameOf(each) === nameOf(name));
}

function isStoredChain(value: unknown): value is StoredChain {
  if (typeof value !== "object" || value === null || !("segments" in value)) return false;
  const { segments } = value;
  if (!(Array.isArray(segments) && segments.length > 0 && segments.every(isStoredSegment))) return false;
  return !("next" in value) || isLogletName(value.next);
}

function isLogletName(value: unknown): value is LogletName {
  if (typeof value !== "object" || value === null) return false;
  const { engine, parameters } = value as Partial<LogletName>;
  return typeof engine === "string" && typeof parameters === "string";
}

function isStoredSegment(value: unknown): value is StoredSegment {
  if (!isLogletName(value)) return false;
  const { base, end } = value as Partial<StoredSegment>;
  return typeof base === "number" && (end === undefined || typeof end === "number");
}
