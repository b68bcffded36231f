/**
 * Adapts the engine `local` to a cluster: it keeps the log on one node's disk while the cluster has only that node.
 * Nodes that join later cannot read these segments. They get a snapshot and continue after them.
 */
import type { MemberId } from "@quipu/consensus";
import { QuipuError } from "@quipu/core";
import {
  decodeGroupParameters,
  encodeGroupParameters,
  localEngine,
  type LogletEngine,
  type WriteAheadLog,
} from "@quipu/log";

export interface LocalInClusterOptions {
  readonly wal: WriteAheadLog;
  readonly member: MemberId;
  /** Chooses the number and members of a new group. `request` is the argument of {@link LogletEngine.prepare}. */
  readonly plan: (
    request: string | undefined,
  ) => Promise<{ readonly group: number; readonly members: readonly MemberId[] }>;
}

export function localInCluster({ wal, member, plan }: LocalInClusterOptions): LogletEngine {
  const inner = localEngine(wal);
  const numberOf = (parameters: string): string => String(decodeGroupParameters(parameters).group);
  return {
    async prepare(request): Promise<string> {
      const { group, members } = await plan(request);
      if (members.length !== 1 || members[0] !== member) {
        const what = `the engine local keeps the log on one node; this cluster has ${members.length} that vote`;
        throw new QuipuError("INVALID_ARGUMENT", `${what}: choose raft or multi-paxos, or remove nodes first`);
      }
      return encodeGroupParameters({ group, members });
    },
    async open(parameters: string) {
      if (!decodeGroupParameters(parameters).members.includes(member)) return undefined;
      await inner.make(numberOf(parameters));
      return await inner.open(numberOf(parameters));
    },
    discard: (parameters) => inner.discard(numberOf(parameters)),
  };
}
