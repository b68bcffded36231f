/** Pairs the replies of two servers with the commands inside a request, and compares keys. */
import type { StoredKey } from "@quipu/state/testing";
import { areEqual, isAggregate, isError, type Reply } from "./reply.ts";
import { abridged, headOf, partsOf, type Request } from "./request.ts";

/** WATCH in a MULTI is refused at once and the transaction goes on, so the reply of EXEC has no item for it. */
function executedPartsOf(request: Request): readonly Request[] {
  return partsOf(request).filter((part) => request.type !== "multi" || headOf(part) !== "watch");
}

/** The replies to the parts of a request. Undefined: the reply is one for the whole request, such as an error. */
export function repliesOfParts(request: Request, reply: Reply): readonly Reply[] | undefined {
  if (request.type === "plain") return undefined;
  if (request.type === "wrapper") return [reply];
  if (request.type === "script" && !request.ending.endsWith("return r")) return undefined;
  // A batch replies with its position, whether it was repeated, and the replies.
  const list = headOf(request) === "q.batch" ? reply.items[2] : reply;
  return list !== undefined && isAggregate(list) && list.items.length === executedPartsOf(request).length
    ? list.items
    : undefined;
}

/** A request or a part of one, with its reply. */
export interface Answered {
  readonly request: Request;
  readonly reply: Reply;
  /** The requests around it, the outermost first. */
  readonly around: readonly Request[];
}

/** The innermost requests that have a reply of their own. */
export function innermost(request: Request, reply: Reply, around: readonly Request[] = []): readonly Answered[] {
  const replies = repliesOfParts(request, reply);
  if (replies === undefined || replies.length === 0) return [{ request, reply, around }];
  return executedPartsOf(request).flatMap((part, at) => innermost(part, replies[at] as Reply, [...around, request]));
}

export interface Difference extends Answered {
  /** The reply of the server that is right by definition: Redis, or the node with one shard. */
  readonly expected: Reply;
}

/** The innermost requests whose replies differ, in the order in which they ran. */
export function differences(
  request: Request,
  reply: Reply,
  expected: Reply,
  around: readonly Request[] = [],
): readonly Difference[] {
  if (areEqual(reply, expected)) return [];
  const [ours, theirs] = [repliesOfParts(request, reply), repliesOfParts(request, expected)];
  if (ours === undefined || theirs === undefined) return [{ request, reply, expected, around }];
  return executedPartsOf(request).flatMap((part, at) =>
    differences(part, ours[at] as Reply, theirs[at] as Reply, [...around, request]),
  );
}

/** True for a script that has ended with an error. One that returns an error has not failed. */
export function isFailedScript({ request, reply }: Answered): boolean {
  return request.type === "script" && isError(reply) && !/^(RETURNED|NOSCRIPT)/.test(reply.text);
}

/** Describes a key that is not the same in both lists. Expiry times may differ by `toleranceMs`. */
export function differingKey(
  ours: readonly StoredKey[],
  theirs: readonly StoredKey[],
  toleranceMs: number,
): readonly [ours: string, theirs: string] | undefined {
  const byName = (keys: readonly StoredKey[]): Map<string, StoredKey> =>
    new Map(
      keys.map((each) => [
        `${each.database} ${each.companion} ${each.key.length} ${each.key} ${each.field?.length} ${each.field}`,
        each,
      ]),
    );
  const [left, right] = [byName(ours), byName(theirs)];
  const describe = (key: StoredKey | undefined): string =>
    key === undefined ? "no such entry" : abridged(JSON.stringify(key));
  if (left.size < ours.length) return ["a key is on two shards", "each key once"];
  for (const name of new Set([...left.keys(), ...right.keys()])) {
    const [one, other] = [left.get(name), right.get(name)];
    const isSame =
      one !== undefined &&
      other !== undefined &&
      (["type", "value", "held"] as const).every((property) => one[property] === other[property]) &&
      Math.abs(one.expiresAtMs - other.expiresAtMs) <= toleranceMs;
    if (!isSame) return [describe(one), describe(other)];
  }
  return undefined;
}
