/** If a bug stops a shard in any step of a transaction, the node names a command whose voiding brings the shard back. */
import { ClusterHandler } from "@quipu/cluster";
import { SeededRandom } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { machinesOf, type RequestHandler } from "@quipu/shard";
import { RecordingCaller, text } from "@quipu/shard/testing";
import { TestCluster } from "@quipu/simulator/testing";
import type { Command, CommitProtocol, Operation, TransactionStep } from "@quipu/state";
import { expect, test } from "vitest";
import { voidCommandInCluster } from "../src/admin/void-command.ts";
import { stoppedReplicas } from "../src/peers/node-report.ts";

/** Of two shards, `b` is on the first and `a` on the second. */
const [slotOfB, slotOfA] = [keySlot(text("b")), keySlot(text("a"))];
const add = (key: string): Operation => ({ type: "add", database: 0, key: text(key), delta: 1 });
const rename: Operation = { type: "rename", database: 0, key: text("a"), target: text("b"), ifAbsent: false };
const plainWork = { watches: [], conditions: [], atomicity: "all" } as const;

function once(id: string, ...operations: readonly Operation[]): Command {
  const command = { type: "transaction", ...plainWork, operations } as const;
  return { type: "once", id: text(id), retentionMs: 600_000, bornAtMs: null, command };
}

class Server {
  readonly cluster: TestCluster;
  /** The step that throws. */
  bug: string | undefined;
  #handler: RequestHandler | undefined;

  constructor() {
    const beforeApply = ({ type }: Command): void => {
      if (type === this.bug) throw new Error("a bug");
    };
    const options = { shards: 2, initialEngine: "local", onApplyFailure: () => undefined } as const;
    this.cluster = new TestCluster(1, { ...options, settings: { machine: { beforeApply } } });
    this.cluster.isAlone = true;
  }

  async start(): Promise<void> {
    const { cluster } = this;
    await cluster.startAll();
    const onHandler = (handler: RequestHandler): void => void (this.#handler = handler);
    const options = { node: cluster.host(1).up, clock: cluster.clock, random: new SeededRandom(1), onHandler };
    onHandler(new ClusterHandler({ ...options, protocol: "two" }).handler);
  }

  get isQuiet(): boolean {
    return machinesOf(this.#handler as RequestHandler).every((each) => !each.hasTransactions && !each.hasWaiting);
  }

  async send(command: Command, handler = this.#handler): Promise<string> {
    const caller = new RecordingCaller();
    handler?.submit(caller, 0, { type: "write", command });
    await this.cluster.until(() => caller.replies.length > 0);
    return caller.replies[0] as string;
  }

  /** Prepares an addition to `a`, as a coordinator does that then dies. */
  abandon(protocol: CommitProtocol): Promise<string> {
    const startedAtMs = this.cluster.clock.wallMs();
    const prepare: TransactionStep = {
      type: "prepare",
      transaction: { primarySlot: protocol === "two" ? slotOfB : slotOfA, node: 9, incarnation: 1, number: 1 },
      ...{ startedAtMs, deadlineMs: startedAtMs + 500, protocol, remembers: false, once: null },
      participants: protocol === "two" ? [slotOfB, slotOfA] : [slotOfA],
      work: { ...plainWork, operations: [add("a")], indexes: [0] },
    };
    return this.send(prepare, this.cluster.host(1).up.shards.handler(1));
  }
}

const transfer = (server: Server): Promise<string> => server.send(once("1", add("a"), add("b")));

/** A request that leads to each step. A new step does not compile until it is here. */
const causes: Readonly<Record<TransactionStep["type"], (server: Server) => Promise<string>>> = {
  prepare: transfer,
  decide: transfer,
  finish: transfer,
  complete: transfer,
  forget: transfer,
  amend: (server) => server.send(once("1", add("a"), rename)),
  refuse: (server) => server.send(once("1", rename)),
  resolve: (server) => server.abandon("two"),
  attempt: (server) => server.abandon("three"),
  preCommit: (server) => server.abandon("three"),
};

/** Lets the step stop its shards, and voids what the node reports, as the sentence of `quipu status` advises. */
async function afterVoiding(step: TransactionStep["type"], cause = causes[step]): Promise<Server> {
  const server = new Server();
  const { cluster } = server;
  await server.start();
  const node = cluster.host(1).up;
  server.bug = step;
  await cause(server);
  await cluster.until(() => stoppedReplicas(node).length > 0);
  server.bug = undefined;
  for (const { shard, command, what } of stoppedReplicas(node)) {
    expect(what).toContain(`command ${command} (step "${step}"`);
    const request = { type: "voidCommand", shard, command: command ?? "", acceptDataLoss: false } as const;
    const peers = { nameOf: () => "n1", ask: () => undefined };
    await expect(voidCommandInCluster(node, request, peers)).rejects.toThrow("on only some shards");
    await cluster.result(voidCommandInCluster(node, { ...request, acceptDataLoss: true }, peers));
  }
  await cluster.until(
    () => stoppedReplicas(node).length === 0 && node.openShards?.all().every((each) => each.isServing) === true,
  );
  await cluster.until(() => server.isQuiet);
  return server;
}

test.each(Object.keys(causes) as TransactionStep["type"][])("%s", async (step) => {
  const server = await afterVoiding(step);
  const isCommitted = ["finish", "complete", "forget"].includes(step);
  const values = [Number(isCommitted && step !== "finish") + 1, Number(isCommitted) + 1];
  expect(await server.send(once("2", add("a"), add("b")))).toBe(`0:[${values.join(" ")}]`);
  expect(server.cluster.host(1).fatal).toEqual([]);
});

test("after a voided finish, a retry learns which changes are in doubt, and repeats none", async () => {
  const server = await afterVoiding("finish");
  expect(await transfer(server)).toBe("0:[!INDOUBT 1]");
  expect(await server.send(add("b"))).toBe("0:2");
});

test("after a voided finish, a committed RENAME is in doubt, and does not claim that its key was missing", async () => {
  const request = once("1", rename);
  const server = await afterVoiding("finish", async (each) => {
    await each.send(add("a"));
    return await each.send(request);
  });
  expect(await server.send(request)).toBe("0:[!INDOUBT]");
});

test("after a voided complete, a retry does not run again", async () => {
  const server = await afterVoiding("complete");
  expect(await transfer(server)).toContain("INDOUBT");
  expect(await server.send(add("b"))).toBe("0:2");
});
