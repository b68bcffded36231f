/** Whether a chain, as this node's metadata file has it, names a part of the log that is on the disk of one node only. */
import { type MemberId, memberOf } from "@quipu/consensus";
import type { MetadataStore } from "@quipu/log";
import { onlyMemberOf } from "../metadata/group-numbers.ts";
import type { ClusterIdentity } from "../metadata/identity.ts";
import { chainsIn, metadataKey } from "../metadata/register-names.ts";
import { decodeState } from "../metadata/registers.ts";

/** Of `member`: this one, or another. Needs neither log nor quorum. Rejects with LOG_CORRUPT where the file does not decode. */
export async function keepsAlone(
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
