/** A leader admits nodes only after it has read the list of nodes in its term. */
import type { ConsensusGroup } from "@quipu/log";
import { term } from "@quipu/consensus";
import { expect, test } from "vitest";
import { AdmittedNodes } from "../src/runtime/admitted-nodes.ts";

class Cluster {
  leadership: ConsensusGroup["leadership"] = { role: "leader", term: term(1), leader: undefined };
  /** This node's copy of the list, which may differ from the real one. */
  known: readonly number[] = [1, 2, 3];
  present: readonly number[] = [1, 2, 3];
  readonly #reads: { readonly resolve: () => void; readonly reject: (error: Error) => void }[] = [];
  readonly admitted = new AdmittedNodes({
    group: () => this,
    isListed: (node) => this.known.includes(node),
    readList: () => new Promise<void>((resolve, reject) => void this.#reads.push({ resolve, reject })),
  });

  get readsOpen(): number {
    return this.#reads.length;
  }

  async answer(): Promise<void> {
    this.known = this.present;
    this.#reads.shift()?.resolve();
    await Promise.resolve();
  }

  async fail(): Promise<void> {
    this.#reads.shift()?.reject(new Error("no quorum"));
    await new Promise((resolve) => void setImmediate(resolve));
  }

  lead(inTerm: number): void {
    this.leadership = { role: "leader", term: term(inTerm), leader: undefined };
  }
}

test("a new leader lets no node in before it has read the list, and then none that was removed", async () => {
  const cluster = new Cluster();
  cluster.present = [1, 2];
  expect(cluster.admitted.admits(2)).toBe(false);
  expect(cluster.admitted.admits(3)).toBe(false);
  expect(cluster.readsOpen).toBe(1);
  await cluster.answer();
  expect(cluster.admitted.admits(2)).toBe(true);
  expect(cluster.admitted.admits(3)).toBe(false);
  expect(cluster.readsOpen).toBe(0);
});

test("it reads the list again in its next term; an answer from before does not count", async () => {
  const cluster = new Cluster();
  cluster.admitted.follow();
  cluster.lead(5);
  expect(cluster.admitted.admits(3)).toBe(false);
  expect(cluster.readsOpen).toBe(2);
  await cluster.answer();
  expect(cluster.admitted.admits(3)).toBe(false);
  cluster.present = [1, 2];
  await cluster.answer();
  expect(cluster.admitted.admits(2)).toBe(true);
  expect(cluster.admitted.admits(3)).toBe(false);
});

test("after a failure it tries again; a follower reads nothing", async () => {
  const cluster = new Cluster();
  cluster.admitted.follow();
  await cluster.fail();
  cluster.leadership = { role: "follower", term: term(1), leader: undefined };
  cluster.admitted.follow();
  expect(cluster.readsOpen).toBe(0);
  cluster.lead(1);
  expect(cluster.admitted.admits(3)).toBe(false);
  await cluster.answer();
  expect(cluster.admitted.admits(3)).toBe(true);
});
