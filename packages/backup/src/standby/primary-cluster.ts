/**
 * The primary cluster as a standby sees it during a promotion: checks whether that cluster is lost, and otherwise stops
 * it without losing changes (docs/design/backup.md#standby).
 */
import { type Clock, hasCode, QuipuError, sleep, withTimeout } from "@quipu/core";
import type { FollowedCluster } from "../format/backup.ts";

/** The time that the primary cluster may take to answer, including an election. */
const answerMsMax = 5_000;
const retryMs = 250;
/**
 * The time without new changes after which the primary cluster counts as silent. It is longer than the follower's pause
 * between two requests.
 */
const silenceMs = 1_500;
/** The timeout of each of the three steps of a planned switchover. The command that requests it waits 30 seconds. */
const stepMsMax = 6_000;

/** The part of a `StandbyFollower` that a promotion needs. */
interface Follower {
  readonly shards: readonly { readonly changedMs: number }[];
  finish(): Promise<void>;
}

/** A standby's connection to the primary cluster. Its methods reject with a `QuipuError` if a node does not answer. */
export interface PrimaryLink extends FollowedCluster {
  /** The addresses of nodes that the operator has named. The first one names the cluster in messages. */
  readonly endpoints: readonly string[];
  /** Returns a source that refuses to read from any cluster but this one. */
  ofCluster(cluster: string): FollowedCluster;
  /** Returns the addresses of all nodes, by name. An address is undefined if the node has not reported it. */
  nodes(): Promise<ReadonlyMap<string, string | undefined>>;
  /** Resolves if this node of the cluster, and no other server, answers at this address. */
  ping(address: string, name: string): Promise<unknown>;
  /** Tells a node that the standby `by` replaces its cluster. Resolves when the node acknowledges no more changes. */
  retire(address: string, cluster: string, by: string | undefined): Promise<unknown>;
}

type Link = Omit<PrimaryLink, "ofCluster" | "openState" | "readLog" | "readApplied">;

export class PrimaryCluster {
  /** The address of the primary cluster, for messages. */
  readonly name: string;
  readonly #link: Link;
  readonly #clock: Pick<Clock, "setTimer" | "monotonicMs">;

  constructor(link: Link, clock: Pick<Clock, "setTimer" | "monotonicMs">) {
    this.name = link.endpoints[0] ?? "";
    this.#link = link;
    this.#clock = clock;
  }

  /**
   * Resolves to true if the primary cluster serves, and the follower has all changes that it had at the time of the
   * call. Resolves to false if the cluster is lost. Rejects with ABORTED if neither holds: the cluster refuses the
   * token, or changes are still arriving.
   */
  async serves(follower: Follower): Promise<boolean> {
    const name = this.name;
    const clock = this.#clock;
    const deadlineMs = clock.monotonicMs() + answerMsMax;
    for (let leftMs = answerMsMax; leftMs > 0; leftMs = deadlineMs - clock.monotonicMs()) {
      const failure = await this.#within(leftMs, follower.finish());
      if (failure === undefined) return true;
      if (isRefusal(failure)) {
        const text = `${name} is still running and rejects this server: ${reasonOf(failure)}. Give both clusters the same admin secret, or stop that cluster`;
        throw new QuipuError("ABORTED", text);
      }
      await sleep(clock, retryMs);
    }
    // The cluster may be healthy, with the follower too far behind to catch up in that time. Records without commands
    // do not count, since the follower causes them itself.
    const lastChanges = (): string => follower.shards.map(({ changedMs }) => changedMs).join();
    const before = lastChanges();
    await sleep(clock, silenceMs);
    if (lastChanges() === before) return false;
    const next =
      "Run the command again when quipu status shows a small lag. If that cluster has lost some of its shards, stop its nodes first";
    throw new QuipuError("ABORTED", `changes are still arriving from ${name}. ${next}`);
  }

  /** True if any node of the primary cluster answers, even without a quorum. */
  async answers(): Promise<boolean> {
    const failure = await this.#within(answerMsMax, this.#link.cluster());
    return failure === undefined || isRefusal(failure);
  }

  /**
   * Makes the primary cluster stop acknowledging changes, and resolves when the follower has stored all of them. Every
   * node has to confirm, because one that is cut off could still complete a change later. `cluster` is the id of the
   * primary cluster, and `by` that of this standby. Rejects with ABORTED.
   */
  async retire(follower: Follower, cluster: string, by: string): Promise<void> {
    const { name } = this;
    const nodes = await this.#link.nodes();
    const silent = await this.#atEach(nodes, answerMsMax, (address, node) => this.#link.ping(address, node));
    if (silent !== undefined) {
      const next =
        "Run the command again when that node is back or has left its cluster. On a datastore, it is evicted within seconds; with the built-in log, use quipu cluster remove";
      throw new QuipuError(
        "ABORTED",
        `nothing was changed because a lossless switchover needs every node of ${name}: ${silent}. ${next}`,
      );
    }
    const retire = (address: string): Promise<unknown> => this.#link.retire(address, cluster, by);
    const [first] = nodes.values();
    // Let one node write the notice first. Otherwise all of them would try at the same time.
    const refusal = first === undefined ? undefined : await this.#within(stepMsMax, retire(first));
    if (hasCode(refusal, "ABORTED")) {
      throw new QuipuError(
        "ABORTED",
        `this server cannot take over from ${name}: ${refusal.message}. Start it with an empty --data directory to follow the new cluster`,
      );
    }
    // Nodes enter a datastore by themselves. One that is missing from this second list starts after the notice.
    const retireNewcomers = async (): Promise<string | undefined> => {
      const newcomers = [...(await this.#link.nodes())].filter(([each]) => !nodes.has(each));
      return await this.#atEach(new Map(newcomers), stepMsMax, retire);
    };
    const problem =
      refusal?.message ??
      (await this.#atEach(nodes, stepMsMax, retire)) ??
      (await retireNewcomers().catch((error: unknown) => (error as Error).message)) ??
      (await this.#within(stepMsMax, follower.finish()))?.message;
    if (problem === undefined) return;
    const back =
      "run quipu cluster promote-standby --force on one of that cluster's nodes to make it accept writes again";
    throw new QuipuError(
      "ABORTED",
      `${name} may already be rejecting writes, but this server cannot be sure that it has all of them: ${problem.split(";")[0]}. Run the command again, or ${back}`,
    );
  }

  /**
   * Tells all nodes that the standby `by` was promoted. Resolves to true if one confirms it, and to false if none answers,
   * as is normal when that cluster is lost. Rejects if a node runs and refuses, since it may still accept changes.
   */
  async notify(cluster: string, by: string | undefined): Promise<boolean> {
    try {
      await Promise.any(this.#link.endpoints.map((endpoint) => this.#link.retire(endpoint, cluster, by)));
      return true;
    } catch (cause) {
      const refusal = ((cause as AggregateError).errors as readonly Error[]).find((error) => !isSilence(error));
      if (refusal === undefined) return false;
      const what = `${this.name} is still running and has not confirmed that it has stopped accepting writes: ${reasonOf(refusal)}`;
      const next = `Stop that cluster${isRefusal(refusal) ? ", or give both clusters the same admin secret" : ""}`;
      throw new QuipuError("ABORTED", `${what}. ${next}`, { cause });
    }
  }

  /**
   * Sends a request to every node. Resolves to the first failure with the name of its node, or to undefined if all
   * succeed.
   */
  async #atEach(
    nodes: ReadonlyMap<string, string | undefined>,
    ms: number,
    ask: (address: string, name: string) => Promise<unknown>,
  ): Promise<string | undefined> {
    const problems = [...nodes].map(async ([name, address]) => {
      const failure =
        address === undefined
          ? new Error("the other nodes cannot reach it")
          : await this.#within(ms, ask(address, name));
      return failure === undefined ? undefined : `${name}: ${reasonOf(failure)}`;
    });
    return (await Promise.all(problems)).find((problem) => problem !== undefined);
  }

  /** Waits for `action` with a timeout. Resolves to undefined on success, and to the error otherwise. */
  async #within(ms: number, action: Promise<unknown>): Promise<Error | undefined> {
    const done = action.then(
      () => "done" as const,
      (error: unknown) => (error instanceof Error ? error : new Error(String(error))),
    );
    const result = await withTimeout(this.#clock, ms, done);
    return result === "done" ? undefined : (result ?? new Error(`no response within ${Math.round(ms / 1000)} s`));
  }
}

/** True if the node could not be reached, or did not answer. */
function isSilence(error: Error): boolean {
  return hasCode(error, "CONNECTION_LOST", "INDOUBT");
}

function isRefusal(error: Error): boolean {
  return hasCode(error, "UNAUTHENTICATED", "NOT_PERMITTED");
}

/** Returns the message of an error without its advice for command-line users. */
export function reasonOf({ message }: Error): string {
  return message.split(";")[0] ?? message;
}
