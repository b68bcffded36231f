/**
 * Stores whether this node is the only voter of its cluster, in its metadata file, which survives a damaged log. If it is, no other node
 * has its data, so its damaged files must not be moved away.
 *
 * A node is the only voter while either half of the group's configuration is this node alone, committed or not.
 *
 * - Growing: the joint configuration ends when a majority of the new voters has it, and everything before it (Raft §6). From
 *   then on, other nodes have all acknowledged changes.
 * - Shrinking: the register is written when the change begins, one commit before the other nodes are no longer needed.
 *
 * The register is written beside the log, so after a crash it may be old. While growing, the node then refuses too much.
 * While shrinking, a log that is moved away is kept, and no recovery continues without it (recovery.ts).
 */
import { type Configuration, type MemberId, memberOf } from "@quipu/consensus";
import { QuipuError } from "@quipu/core";
import type { MetadataStore } from "@quipu/log";
import { type ClusterIdentity, IdentityRegister } from "../metadata/identity.ts";
import { keepsAlone } from "./kept-alone.ts";

interface StoredVoter {
  /** Of another member, were it one of this node's disk, it says nothing. */
  readonly member: MemberId;
  readonly isOnly: boolean;
}

const onlyVoterKey = "only-voter";

export class OnlyVoterRegister {
  readonly #metadata: MetadataStore;
  #stored: StoredVoter | undefined;
  #version = 0;
  #wanted: StoredVoter | undefined;
  #isWriting = false;
  /** Groups that this member alone decides for. */
  readonly #alone: Set<number> = new Set();

  constructor(metadata: MetadataStore) {
    this.#metadata = metadata;
  }

  async load(): Promise<void> {
    const stored = await this.#metadata.get(onlyVoterKey);
    if (stored === undefined) return;
    this.#version = stored.version;
    this.#stored = decode(stored.value);
  }

  /** What is known durably. Without a word about this member, the initial members say it: who joined was no voter at first. */
  isOnlyVoter(identity: ClusterIdentity): boolean {
    const member = memberOf(identity.node, identity.generation);
    if (this.#stored?.member === member) return this.#stored.isOnly;
    return identity.initialMembers.length === 1 && identity.initialMembers[0] === identity.node;
  }

  /**
   * To be told of every configuration in the log of a group. Writes what is new, one after another; the last word counts.
   * It is so as long as it is so in any group: what one of them keeps may be the only copy.
   */
  onConfiguration(identity: ClusterIdentity, { voters, outgoing }: Configuration, group: number): void {
    const member = memberOf(identity.node, identity.generation);
    const isAlone = [voters, outgoing].some((half) => half.length === 1 && half[0] === member);
    if (isAlone) this.#alone.add(group);
    else this.#alone.delete(group);
    const isOnly = this.#alone.size > 0;
    const known = this.#wanted?.member === member ? this.#wanted.isOnly : this.isOnlyVoter(identity);
    if (isOnly === known) return;
    this.#wanted = { member, isOnly };
    if (!this.#isWriting) void this.#write();
  }

  async #write(): Promise<void> {
    this.#isWriting = true;
    try {
      for (let next = this.#wanted; next !== undefined && next !== this.#stored; next = this.#wanted) {
        const value = new TextEncoder().encode(JSON.stringify(next));
        if (!(await this.#metadata.compareAndSet(onlyVoterKey, this.#version, value))) return;
        this.#version += 1;
        this.#stored = next;
      }
    } catch {
      // A full disk: the next configuration, or the next start, says it again. What is worse the store reports itself.
      this.#wanted = undefined;
    } finally {
      this.#isWriting = false;
    }
  }
}

/** Whether a state store that cannot be opened may be made anew: others have the state of a member that is not alone. */
export async function mayRefetch(metadata: MetadataStore): Promise<boolean> {
  const identity = await new IdentityRegister(metadata).load();
  if (identity?.state !== "member") return false;
  const register = new OnlyVoterRegister(metadata);
  await register.load();
  return !register.isOnlyVoter(identity) && !(await keepsAlone(metadata, identity));
}

/** In place of putting the log aside. */
export function onlyVoterDamage(damage: string): QuipuError {
  const what = "No other node has everything that was in this log, so nothing was moved or deleted";
  const advice = "Restore the whole data directory from a copy made while it was not in use";
  return new QuipuError("LOG_CORRUPT", `${damage}. ${what}. ${advice}.`);
}

/** Of a disk that was set back to an earlier state: its node cannot get from others what is missing. */
export function onlyVoterSetBack(text: string): QuipuError {
  const what =
    "It was its cluster's only voter, or alone kept a part of its log, so no other node can give back what is missing";
  const advice =
    "Put the newer disk back. If it is gone, make the node that has most a new cluster (quipu cluster recover)";
  return new QuipuError("LOG_CORRUPT", `${text}. ${what}. ${advice}`);
}

function decode(value: Uint8Array): StoredVoter {
  try {
    const stored = JSON.parse(new TextDecoder("utf8", { fatal: true }).decode(value)) as Partial<StoredVoter> | null;
    if (Number.isSafeInteger(stored?.member) && typeof stored?.isOnly === "boolean") return stored as StoredVoter;
  } catch (cause) {
    throw new QuipuError("STORE_CORRUPT", "whether the node is the only voter does not decode", { cause });
  }
  throw new QuipuError("STORE_CORRUPT", "whether the node is the only voter is not said");
}
