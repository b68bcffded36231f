/** Voids a command at which replicas have stopped, if none can apply it (docs/design/state-machine.md#failed-commands). */
import { membersOf, nodeOf } from "@quipu/consensus";
import { lsn, QuipuError } from "@quipu/core";
import type { MetadataStore } from "@quipu/log";
import { storeVoided } from "@quipu/shard";
import { z } from "zod";
import type { ClusterNode } from "../node/cluster-node.ts";
import { type StoppedReplica, stoppedReplicas } from "../peers/node-report.ts";
import { publishedOf } from "../topology/publishing.ts";
import { refuse } from "../topology/state.ts";
import type { AdminPeers } from "./admin-context.ts";
import type { ClusterAnswer, ReplicaProgress } from "./answer.ts";
import { adminOperation, type RequestOf, shardField } from "./operation.ts";

/**
 * Makes all replicas skip a command ("12/3") that none of them can apply. Without `acceptDataLoss`, the request is only
 * checked.
 */
export const voidCommand = adminOperation({
  type: "voidCommand",
  fields: {
    shard: shardField,
    command: z.string().regex(/^\d{1,16}\/\d{1,10}$/, "name the command as quipu status shows it, such as 1204/3"),
    acceptDataLoss: z.boolean(),
  },
  runsOn: ["cluster", "datastore", "single"],
  run: (request, admin): Promise<ClusterAnswer> =>
    admin.inTurn(() => voidCommandInCluster(admin.node, request, admin.peers)),
});

export type VoidRequest = RequestOf<typeof voidCommand>;

/** Asks for the progress of a replica. The leader sends it to each member before it voids a command. */
export const replicaProgress = adminOperation({
  type: "replicaProgress",
  fields: { shard: shardField },
  runsOn: ["cluster", "datastore"],
  run: ({ shard }, { node }) => ({ text: "", progress: progressOf(node, shard) }),
});

export type ProgressRequest = RequestOf<typeof replicaProgress>;

/**
 * Returns the progress of this node's replica of the shard. Throws OVERLOADED while the node does not know its shards.
 */
function progressOf(node: ClusterNode, shard: number): ReplicaProgress {
  const shards = node.openShards;
  if (shards === undefined) throw new QuipuError("OVERLOADED", "the node is starting");
  const replica = shards.find(shard);
  if (replica === undefined) return { phase: "none", position: 0 };
  const { phase, appliedLsn: position } = replica.status;
  const stopped = stoppedReplicas(node).find((each) => each.shard === shard);
  // A replica that is installing a snapshot still has the phase "failed". But then the snapshot's sender has applied
  // the command, and reports that.
  if (phase !== "failed" || stopped === undefined) return { phase, position };
  return { phase, position, stopped, key: keyTextOf(replica.failure?.key) };
}

/** Decodes a key as UTF-8, for logs and admins. */
export function keyTextOf(key: Uint8Array | undefined): string | undefined {
  return key && new TextDecoder().decode(key);
}

interface Answer extends ReplicaProgress {
  readonly name: string;
}

/**
 * Voids a command, if every member of the cluster answers that it has not applied the command and is not about to.
 * Otherwise it rejects with INVALID_ARGUMENT or ABORTED, and changes nothing.
 */
export async function voidCommandInCluster(
  node: ClusterNode,
  request: VoidRequest,
  members: AdminPeers,
): Promise<ClusterAnswer> {
  const { shard, command } = request;
  const question: ProgressRequest = { type: "replicaProgress", shard };
  const { metadata, view } = node;
  if (metadata === undefined || view === undefined) throw new QuipuError("OVERLOADED", "the node is starting");
  const isInDatastore = node.topology?.isInDatastore === true;
  const answers = await answersOf(
    isInDatastore ? "wait until it is evicted" : "replace it (quipu cluster replace)",
    membersOf(view.configuration).map((member) => ({
      name: members.nameOf(member) ?? `node ${nodeOf(member)}`,
      progress:
        member === view.member
          ? progressOf(node, shard)
          : members.ask(member, question)?.then(({ progress }) => progress),
    })),
  );
  const failed = answers.find(({ stopped }) => stopped?.command === command);
  if (failed?.stopped === undefined) throw notStoppedAt(shard, command, answers);
  for (const answer of answers) requireNotApplied(answer, failed);
  if (isInDatastore) await node.topology?.sync();
  const published = node.topology && publishedOf(node.topology.state, shard).checkpoints.at(-1);
  if (published !== undefined && published.position >= failed.position)
    throw new QuipuError(
      "ABORTED",
      "a node has applied the command, so it cannot be voided: the other nodes will load that node's checkpoint",
    );
  return await decide(metadata, request, { ...failed, stopped: failed.stopped });
}

/** Stores the decision to void the command, if the operator has accepted the risk. */
async function decide(
  metadata: MetadataStore,
  { shard, command, acceptDataLoss }: VoidRequest,
  { position, stopped, key }: ReplicaProgress & { readonly stopped: StoppedReplica },
): Promise<ClusterAnswer> {
  const what = `${stopped.what} of shard ${shard}${key === undefined ? "" : `, on the key ${JSON.stringify(key)}`}`;
  if (!acceptDataLoss) {
    const risk = stopped.what.includes("of a transaction")
      ? "This shard will abandon that transaction, so it may take effect on only some shards, and a retry may apply it twice"
      : "If a replica acknowledged it before a crash, that write will be lost";
    throw refuse(
      `no replica can apply ${what}. ${risk}. Nothing was changed; to void it, run this command again with --accept-data-loss`,
    );
  }
  const [record = 0, index = 0] = command.split("/").map(Number);
  await storeVoided(metadata, { shard, position, commandId: { lsn: lsn(record), command: index } });
  return {
    text: `${what} was voided. The replicas will continue without it; quipu status shows when they are serving again`,
  };
}

interface Asked {
  readonly name: string;
  readonly progress: ReplicaProgress | Promise<ReplicaProgress | undefined> | undefined;
}

/** Collects the progress of all members. Rejects with ABORTED unless all of them answer. */
async function answersOf(adviceIfLost: string, asked: readonly Asked[]): Promise<readonly Answer[]> {
  const results = await Promise.allSettled(asked.map(({ progress }) => Promise.resolve(progress)));
  const answers: Answer[] = [];
  const silent: string[] = [];
  for (const [at, { name }] of asked.entries()) {
    const result = results[at];
    if (result?.status === "fulfilled" && result.value !== undefined) answers.push({ ...result.value, name });
    else silent.push(name);
  }
  if (silent.length === 0) return answers;
  const todo = `Start it or, if it is permanently lost, ${adviceIfLost}; nothing was changed`;
  throw new QuipuError("ABORTED", `no response from ${silent.join(", ")}, which may have applied the command. ${todo}`);
}

function notStoppedAt(shard: number, command: string, answers: readonly ReplicaProgress[]): QuipuError {
  const other = answers.find(({ stopped }) => stopped !== undefined)?.stopped;
  if (other === undefined) return refuse(`no replica of shard ${shard} is stopped`);
  if (other.command !== null) return refuse(`shard ${shard} has stopped at ${other.what}, not at command ${command}`);
  const why = "It cannot be voided because other data depends on it";
  const todo = other.damage === undefined ? "install a version of Quipu that fixes the bug" : "restore a backup";
  return refuse(`shard ${shard} has stopped at ${other.what}. ${why}: ${todo}`);
}

/**
 * Throws ABORTED if this replica may have applied the command, or still may. A replica that has stopped earlier, or
 * waits for a snapshot, will not apply the command before it learns of the decision.
 */
function requireNotApplied({ name, phase, position, stopped }: Answer, failed: Answer): void {
  const isSame = position === failed.position && stopped?.command === failed.stopped?.command;
  if (phase === "none" || isSame) return;
  if (position >= failed.position) {
    const next = stopped === undefined ? "the other replicas will copy its state" : `it has stopped at ${stopped.what}`;
    throw new QuipuError("ABORTED", `${name} may have applied the command, so it cannot be voided: ${next}`);
  }
  if (phase === "failed" || phase === "fetching") return;
  throw new QuipuError("ABORTED", `${name} has not reached the command yet and may be able to apply it; retry`);
}
