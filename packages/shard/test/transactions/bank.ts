/**
 * A bank on several shards and nodes: transfers, with and without idempotency keys, and audits that read all accounts
 * at once. Each transfer leaves a marker in the shards of both accounts, so that the test can check whether it was
 * executed completely and once.
 */
import { QuipuError, SeededRandom } from "@quipu/core";
import type { CommitProtocol, OnceCommand, Operation, OutcomeValue, TransactionCommand } from "@quipu/state";
import { Coordinator, type ShardSet } from "../../src/mod.ts";
import type { ManualClock } from "../../src/testing/manual-clock.ts";
import { FaultyShards } from "./faulty-shards.ts";
import { bytes } from "./random-commands.ts";

type Request = Operation | TransactionCommand | OnceCommand;
type Reply = OutcomeValue | QuipuError;

export interface Transfer {
  readonly number: number;
  readonly from: string;
  readonly to: string;
  /** The outcome that its client knows at the end. */
  fate: "done" | "not done" | "unknown" | "in progress";
}

export interface BankOptions {
  readonly seed: number;
  readonly protocol: CommitProtocol;
  readonly accounts: number;
  readonly nodes: number;
  readonly clients: number;
  readonly faultsPerThousand: number;
  /** In how many of a thousand time steps a node dies. */
  readonly deathsPerThousand: number;
}

interface Node {
  readonly coordinator: Coordinator;
  readonly shards: FaultyShards;
  readonly onDeath: Set<() => void>;
}

export const initialBalance = 100;

export class Bank {
  readonly transfers: Transfer[] = [];
  /** Totals found by audits. */
  readonly sums: number[] = [];
  readonly accounts: readonly string[];
  readonly #options: BankOptions;
  readonly #shards: ShardSet;
  readonly #clock: ManualClock;
  readonly #random: SeededRandom;
  readonly #nodes: Node[] = [];
  readonly #incarnations: number[] = [];
  #isOpen = true;
  #busyClients = 0;
  deaths = 0;

  constructor(shards: ShardSet, clock: ManualClock, options: BankOptions) {
    this.#options = options;
    this.#shards = shards;
    this.#clock = clock;
    this.#random = new SeededRandom(options.seed);
    this.accounts = Array.from({ length: options.accounts }, (_, index) => `account${index}`);
    for (let node = 0; node < options.nodes; node++) this.#start(node);
  }

  #start(node: number): void {
    const incarnation = (this.#incarnations[node] ?? 0) + 1;
    this.#incarnations[node] = incarnation;
    const { faultsPerThousand, protocol } = this.#options;
    const random = new SeededRandom(this.#random.uint32());
    const shards = new FaultyShards(this.#shards, this.#clock, random, faultsPerThousand);
    const coordinator = new Coordinator({
      shards,
      clock: this.#clock,
      random,
      identity: { node: node + 1, incarnation },
      protocol,
      rankOf: (shard) => (shard + node) % this.#options.nodes,
    });
    this.#nodes[node] = { coordinator, shards, onDeath: new Set() };
  }

  node(node: number): Node {
    const found = this.#nodes[node];
    if (found === undefined) throw new Error(`there is no node ${node}`);
    return found;
  }

  /** A node dies at once, or right after one of its next steps. */
  kill(node: number, commandsLeft: number = 0): void {
    const present = this.node(node);
    this.deaths += 1;
    if (commandsLeft > 0) present.shards.commandsLeft = commandsLeft;
    const bury = (): void => {
      present.shards.isDead = true;
      for (const tell of present.onDeath) tell();
      this.#start(node);
    };
    if (commandsLeft === 0) bury();
    else this.#clock.setTimer(200, bury);
  }

  /** Advances the time by `ms`, with everything that happens in it. */
  async pass(ms: number): Promise<void> {
    const stepMs = 2;
    for (let passed = 0; passed < ms; passed += stepMs) {
      if (this.#random.chance(this.#isOpen ? this.#options.deathsPerThousand : 0, 1_000)) {
        this.kill(this.#random.below(this.#options.nodes), this.#random.below(12));
      }
      this.#clock.advance(stepMs);
      await this.#clock.settle();
    }
  }

  async run(ms: number): Promise<void> {
    const value = bytes(String(initialBalance));
    const pairs = this.accounts.map((account) => ({ key: bytes(account), value }));
    for (const { shards } of this.#nodes) shards.perThousand = 0;
    await this.#must({ type: "setMany", database: 0, pairs, ifNoneExists: false });
    for (const { shards } of this.#nodes) shards.perThousand = this.#options.faultsPerThousand;
    for (let client = 0; client < this.#options.clients; client++) void this.#serve();
    await this.pass(ms);
    this.#isOpen = false;
    for (const { shards } of this.#nodes) shards.perThousand = 0;
    for (let second = 0; second < 60 && this.#busyClients > 0; second++) await this.pass(1_000);
  }

  async #must(command: Operation): Promise<void> {
    let reply: Reply | undefined;
    void this.ask(0, command).then((answer) => (reply = answer));
    for (let step = 0; step < 10_000 && reply === undefined; step++) {
      this.#clock.advance(2);
      await this.#clock.settle();
    }
    if (reply === undefined || reply instanceof QuipuError) throw new Error(`not done: ${String(reply)}`);
  }

  /** A dead node does not answer; its client gets a connection error. */
  ask(node: number, command: Request): Promise<Reply> {
    const { coordinator, onDeath } = this.node(node);
    return new Promise((resolve) => {
      const died = (): void => resolve(new QuipuError("CONNECTION_LOST", "the node died"));
      const settle = (reply: Reply): void => {
        onDeath.delete(died);
        resolve(reply);
      };
      onDeath.add(died);
      coordinator.run(command, settle, settle);
    });
  }

  async #serve(): Promise<void> {
    this.#busyClients += 1;
    while (this.#isOpen) {
      if (this.#random.chance(1, 8)) await this.#audit();
      else await this.#transfer();
    }
    this.#busyClients -= 1;
  }

  get #anyNode(): number {
    return this.#random.below(this.#options.nodes);
  }

  async #audit(): Promise<void> {
    const reply = await this.ask(this.#anyNode, { type: "getMany", database: 0, keys: this.accounts.map(bytes) });
    if (reply instanceof QuipuError || reply.type !== "array") return;
    this.sums.push(reply.items.reduce((sum, item) => sum + (item.type === "integer" ? Number(item.value) : 0), 0));
  }

  async #transfer(): Promise<void> {
    const random = this.#random;
    const from = this.accounts[random.below(this.accounts.length)] as string;
    const to = this.accounts[random.below(this.accounts.length)] as string;
    if (from === to) return this.#pause();
    const transfer: Transfer = { number: this.transfers.length, from, to, fate: "in progress" };
    this.transfers.push(transfer);
    const command = this.commandOf(transfer, 1 + random.below(30));
    const isOnce = random.chance(1, 2);
    const request: Request = isOnce
      ? { type: "once", id: bytes(`id${transfer.number}`), retentionMs: 3_600_000, bornAtMs: null, command }
      : command;
    let reply = await this.ask(this.#anyNode, request);
    let mayBeDone = reply instanceof QuipuError && reply.outcome === "unknown";
    // With an idempotency key, a client repeats the request until it knows the outcome.
    while (isOnce && reply instanceof QuipuError && mayBeDone) {
      await this.#pause();
      reply = await this.ask(this.#anyNode, request);
      mayBeDone ||= reply instanceof QuipuError && reply.outcome === "unknown";
    }
    if (reply instanceof QuipuError) transfer.fate = mayBeDone ? "unknown" : "not done";
    else transfer.fate = reply.type === "array" ? "done" : "not done";
  }

  commandOf(transfer: Transfer, amount: number): TransactionCommand {
    const [from, to] = [bytes(transfer.from), bytes(transfer.to)];
    return {
      type: "transaction",
      watches: [],
      conditions: [{ type: "atLeast", database: 0, key: from, value: amount }],
      atomicity: "all",
      operations: [
        { type: "add", database: 0, key: from, delta: -amount },
        { type: "add", database: 0, key: to, delta: amount },
        ...witnessesOf(transfer).map((name) => ({ type: "add", database: 0, key: bytes(name), delta: 1 }) as const),
      ],
    };
  }

  #pause(): Promise<void> {
    return new Promise((resolve) => void this.#clock.setTimer(1 + this.#random.below(50), resolve));
  }
}

/** Markers in the shards of both accounts. */
export function witnessesOf({ number, from, to }: Transfer): readonly string[] {
  return [`{${from}}:${number}`, `{${to}}:${number}`];
}
