/** A client that counts while the shards of a cluster change, and the checks of what it and the replicas have seen. */
import { SeededRandom } from "@quipu/core";
import type { RequestHandler } from "@quipu/shard";
import { RecordingCaller } from "@quipu/shard/testing";
import type { PlacedCluster } from "@quipu/simulator/testing";
import type { CounterMachine } from "@quipu/state";
import { expect } from "vitest";
import { ClusterHandler } from "../src/mod.ts";

export const bytesOf = (text: string): Uint8Array => new TextEncoder().encode(text);

/** Keys on both sides of the middle slot. */
export const keys = ["a", "b", "c", "d", "e", "f", "g"];

/** A client that adds to some keys in turn without waiting for replies, through one node. */
export class Counting {
  readonly caller = new RecordingCaller();
  readonly keys: readonly string[];
  #tag = 0;
  #handler: RequestHandler;

  get handler(): RequestHandler {
    return this.#handler;
  }

  constructor(cluster: PlacedCluster, number: number, own: string) {
    this.keys = keys.map((key) => `{${key}}${own}`);
    const onHandler = (handler: RequestHandler): void => void (this.#handler = handler);
    const random = new SeededRandom(number);
    this.#handler = new ClusterHandler({
      node: cluster.host(number).up,
      clock: cluster.clock,
      random,
      protocol: "two",
      onHandler,
    }).handler;
  }

  go(): void {
    if (this.#tag - this.caller.replies.length > 20) return;
    const bytes = bytesOf(this.keys[this.#tag % this.keys.length] as string);
    const add = { type: "add", database: 0, bytes, start: 0, end: bytes.length, delta: 1 } as const;
    this.#handler.submit(this.caller, this.#tag++, add);
  }

  /** Counts each key once. */
  round(): void {
    for (let count = 0; count < this.keys.length; count++) this.go();
  }

  /** True if every key was counted equally often. Otherwise this counts the next key. */
  get isWhole(): boolean {
    if (this.#tag % this.keys.length !== 0) this.go();
    return this.isAnswered && this.#tag % this.keys.length === 0;
  }

  get isAnswered(): boolean {
    return this.caller.replies.length === this.#tag;
  }

  /** The replies are those of a single machine: in order, and each key counts up by one. */
  check(before = 0): void {
    const length = this.keys.length;
    const expected = Array.from({ length: this.#tag }, (_, tag) => `${tag}:${before + Math.floor(tag / length) + 1}`);
    expect(this.caller.replies).toEqual(expected);
  }

  /** Times that the first key was counted. */
  get rounds(): number {
    return this.#tag / this.keys.length;
  }
}

/** One hash for each shard: all replicas have the same state. */
export async function expectOneState(cluster: PlacedCluster): Promise<void> {
  const nodes = cluster.hosts.flatMap(({ node }) => node ?? []);
  for (const shard of nodes[0]?.shards.map.shards ?? []) {
    // A replica that fetches the state gets another machine.
    const machines = (): readonly CounterMachine[] =>
      nodes.flatMap((node) => node.openShards?.find(shard)?.machine ?? []);
    await cluster.until(() => new Set(machines().map(({ appliedLsn }) => appliedLsn)).size === 1);
    expect(new Set(machines().map((machine) => machine.stateHash())).size).toBe(1);
  }
}
