/**
 * Counts what really happened in simulated runs. An effect is counted when the cluster has committed it or a client has
 * checked it, never when it was only requested.
 */

export type Effect =
  | "cluster bootstrapped"
  | "node joined"
  | "operator switched the engine"
  | "operator chose the leader"
  | "shard split"
  | "merge announced"
  | "shards merged"
  | "shard moved"
  | "work on a shard cancelled"
  | "drain cancelled"
  | "planner changed a placement"
  | "planner split a shard"
  | "planner merged shards"
  | "node left the cluster"
  | "machine replaced"
  | "log switched"
  | "state files compacted"
  | "retained files compacted"
  | "retry found on disk"
  | "ended hold found on disk"
  | "damaged file repaired"
  | "backup restored"
  | "dump adopted"
  | "archive complete"
  | "whole archive restored"
  | "earlier moment restored"
  | "spooled log read"
  | "standby took over"
  | "restored across a merge"
  | "history read across a merge"
  | "scanned across a merge"
  | "keys listed in a MULTI"
  | "database flushed in a MULTI"
  | "standby followed a merge"
  | "recovered across a merge"
  | "standby switched over"
  | "lost majority recovered"
  | "healed cluster recovered"
  | "recovery repeated after a power cut"
  | "published checkpoint loaded"
  | "log trimmed in the datastore"
  | "damaged batch repaired"
  | "evicted node rejoined"
  | "all nodes lost"
  | "all nodes lost in a split"
  | "all nodes lost in a merge"
  | "all nodes lost in a transaction"
  | "lost batches refused"
  | "rules changed"
  | "rule refused for a counter"
  | "addition refused by a rule"
  | "transaction over shards"
  | "operator resolved a transaction"
  | "transfer made"
  | "hold settled"
  | "hold outlived its grant"
  | "hold outlived its window"
  | "closed window settled"
  | "final window read"
  | "window dropped"
  | "windows scanned"
  | "new period started"
  | "customer erased"
  | "customer erased in steps"
  | "grant waited for its start"
  | "grant revoked before it came"
  | "held grant revoked"
  | "grant charged back"
  | "hold streamed over shards"
  | "register written"
  | "plain read beside transactions"
  | "pipelined addition"
  | "scripts pipelined over shards"
  | "reads pipelined over shards"
  | "tally raised"
  | "fenced write"
  | "fenced write refused"
  | "read by the next holder"
  | "script called by its hash"
  | "script run over shards"
  | "message received"
  | "event read"
  | "event read after a merge"
  | "event read from another node"
  | "hash changed"
  | "hash changed over shards"
  | "script on a hash over shards"
  | "set changed"
  | "set changed over shards"
  | "script on a set over shards"
  | "set expired"
  | "paged set renamed over shards"
  | "paged set met a split"
  | "paged set met a merge"
  | "set found in a restore"
  | "set found in a standby"
  | "failed script undone"
  | "refused transaction undone"
  | "key renamed over shards"
  | "request repeated"
  | "request repeated after a split"
  | "request repeated after a merge"
  | "idempotency key of two users"
  | "user refused at its limit"
  | "refused for lack of memory"
  | "refused for lack of disk"
  | "refused for a time in doubt"
  | "majority served beside a full node"
  | "shortage met a transaction"
  | "shortage met a hold"
  | "shortage met a split"
  | "sick node stepped aside"
  | "stalled shard reported"
  | "ended session refused"
  | "SDK call acknowledged"
  | "SDK hold settled"
  | "SDK transactions shared"
  | "SDK transaction sent again alone"
  | "SDK calls in order on two nodes"
  | "SDK call in doubt applied";

export class Effects {
  readonly #counts = new Map<Effect, number>();

  count(effect: Effect): void {
    this.#counts.set(effect, this.get(effect) + 1);
  }

  /** Counts a state, which many checks may see. */
  countOnce(effect: Effect): void {
    this.#counts.set(effect, 1);
  }

  get(effect: Effect): number {
    return this.#counts.get(effect) ?? 0;
  }

  /** One line: each effect that happened, and how often. */
  get text(): string {
    return [...this.#counts].map(([effect, count]) => `${effect}: ${count}`).join(", ") || "none";
  }
}
