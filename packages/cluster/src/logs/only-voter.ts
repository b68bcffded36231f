/**
 * Stores whether this node is the only voter of its cluster. The register is in the node's metadata file, which
 * survives a damaged log. No other node has the data of an only voter, so its damaged files must not be moved aside.
 *
 * A node is the only voter while either half of the group's configuration is this node alone, committed or not.
 *
 * - Growing: the joint configuration ends when a majority of the new voters has it, and everything before it (Raft §6).
 *   From then on, other nodes have all acknowledged changes.
 * - Shrinking: the register is written when the change begins, one commit before the other nodes are no longer needed.
 *
 * The register is not written atomically with the log, so it may be stale after a crash. While growing, the node is
 * then more cautious than necessary. While shrinking, it may move a log aside, but that log is kept, and no recovery
 * continues without it (stopped-node.ts).
 */
import { type Configuration, type MemberId, memberOf } from "@quipu/consensus";
import { AdvisedError, QuipuError } from "@quipu/core";
import type { MetadataStore } from "@quipu/log";
import { onlyMemberOf } from "../metadata/group-numbers.ts";
import type { ClusterIdentity } from "../metadata/identity.ts";
import { OwnRegister } from "../metadata/own-register.ts";
import { chainsIn, mapKey, metadataKey } from "../metadata/register-names.ts";
import { decodeState } from "../metadata/registers.ts";
import { decodeMap } from "../metadata/stored-map.ts";

interface StoredVoter {
  /** The member to which the value applies. It says nothing about other members, even earlier ones on the same disk. */
  readonly member: MemberId;
  readonly isOnly: boolean;
}

function isStoredVoter({ member, isOnly }: Partial<StoredVoter>): boolean {
  return Number.isSafeInteger(member) && typeof isOnly === "boolean";
}

export class OnlyVoterRegister extends OwnRegister<StoredVoter> {
  #wanted: StoredVoter | undefined;
  /** The groups in which this member is the only voter. */
  readonly #alone: Set<number> = new Set();

  constructor(metadata: MetadataStore) {
    super(metadata, "only-voter", isStoredVoter);
  }

  /**
   * True if the node is the only voter according to the durable register. Without an entry for this member, the initial
   * members decide: a node that joined was no voter at first.
   */
  isOnlyVoter(identity: ClusterIdentity): boolean {
    const member = memberOf(identity.node, identity.generation);
    if (this.value?.member === member) return this.value.isOnly;
    return identity.initialMembers.length === 1 && identity.initialMembers[0] === identity.node;
  }

  /**
   * Must be called with every configuration in the log of every group. Stores changes in the background, one at a time;
   * the latest wins. The node counts as the only voter while it is that in any group, since that group may have the
   * only copy of its data.
   */
  onConfiguration(identity: ClusterIdentity, { voters, outgoing }: Configuration, group: number): void {
    const member = memberOf(identity.node, identity.generation);
    const isAlone = [voters, outgoing].some((half) => half.length === 1 && half[0] === member);
    if (isAlone) this.#alone.add(group);
    else this.#alone.delete(group);
    const isOnly = this.#alone.size > 0;
    const known = this.#wanted?.member === member ? this.#wanted.isOnly : this.isOnlyVoter(identity);
    if (isOnly === known) return;
    const wanted = (this.#wanted = { member, isOnly });
    // After a full disk, the next configuration or the next start writes the value again. The store itself reports
    // worse errors.
    this.update(() => this.#wanted ?? wanted).catch(() => {
      if (this.#wanted === wanted) this.#wanted = undefined;
    });
  }
}

/** Returns the error for a damaged log that must not be moved aside, because no other node has its data. */
export function onlyVoterDamage(damage: string): QuipuError {
  const what = "No other node has everything that was in this log, so nothing was moved or deleted";
  const advice =
    "Restore a backup (quipu restore). A single server can also start from a copy of its entire data directory, taken while the directory was not in use";
  return new AdvisedError("LOG_CORRUPT", `${damage}. ${what}. ${advice}.`);
}

/** Returns the error for a rolled-back disk whose missing data no other node has. */
export function onlyVoterRolledBack(text: string): QuipuError {
  const what =
    "It was its cluster's only voter, or had the only copy of part of the log, so no other node can supply the missing data";
  const advice =
    "Put the newer disk back. If it is gone, create a new cluster from the node with the most data (quipu cluster recover)";
  return new QuipuError("LOG_CORRUPT", `${text}. ${what}. ${advice}`);
}

/**
 * Resolves to true if a segment of a log is stored only by `member`, which defaults to this node, according to the
 * chains in this node's metadata file. Needs neither an open log nor a quorum. Rejects with LOG_CORRUPT if the file
 * does not decode.
 */
export async function hasOnlyCopy(
  file: MetadataStore,
  identity: ClusterIdentity,
  member: MemberId = memberOf(identity.node, identity.generation),
): Promise<boolean> {
  const key = metadataKey(identity);
  const stored = await file.get(key);
  if (stored === undefined) return false;
  let known = soleMembers.get(file);
  if (known?.key !== key || known.version !== stored.version)
    soleMembers.set(file, (known = { key, version: stored.version, members: soleMembersIn(key, stored.value) }));
  return known.members.includes(member);
}

/** The last result for each file. Every peer asks once a second, and the metadata grows with the cluster. */
const soleMembers = new WeakMap<MetadataStore, { key: string; version: number; members: readonly MemberId[] }>();

/** Returns the members that store a segment alone. */
function soleMembersIn(key: string, state: Uint8Array): readonly MemberId[] {
  const { registers } = decodeState(`the register ${key}`, state);
  const stored = registers.get(mapKey);
  const map = stored && decodeMap(stored.value);
  // The chain of a merged shard stays in the metadata for a while, although its log is deleted.
  return [...chainsIn(registers)]
    .filter(([shard]) => map?.hasEnded(shard) !== true)
    .flatMap(([, { segments }]) => segments.flatMap((segment) => onlyMemberOf(segment) ?? []));
}
