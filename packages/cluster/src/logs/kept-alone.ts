/**
 * Checks whether a part of a log exists only on the disk of one node, according to the chains in this node's metadata
 * file.
 */
import { type MemberId, memberOf } from "@quipu/consensus";
import type { MetadataStore } from "@quipu/log";
import { onlyMemberOf } from "../metadata/group-numbers.ts";
import type { ClusterIdentity } from "../metadata/identity.ts";
import { chainsIn, metadataKey } from "../metadata/register-names.ts";
import { decodeState } from "../metadata/registers.ts";

/**
 * Resolves to true if a segment is stored only by `member`, which defaults to this node. Needs neither an open log nor
 * a quorum. Rejects with LOG_CORRUPT if the file does not decode.
 */
export async function hasOnlyCopy(
  file: MetadataStore,
  identity: ClusterIdentity,
  member: MemberId = memberOf(identity.node, identity.generation),
): Promise<boolean> {
  const key = metadataKey(identity);
  const stored = await file.get(key);
  if (stored === undefined) return false;
  return [...chainsIn(decodeState(`the register ${key}`, stored.value).registers).values()].some(({ segments }) =>
    segments.some((segment) => onlyMemberOf(segment) === member),
  );
}
