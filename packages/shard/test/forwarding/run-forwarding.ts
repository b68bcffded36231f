/**
 * Runs clients of remote shards whose forwarding services die or lose their log for a while, on a network that loses,
 * repeats and reorders messages. Checks that each addition counts once, that replies keep their order, that reads are
 * linearizable, and that everything works again at the end.
 */
import { type Int64, type QuipuError } from "@quipu/core";
import type { OutcomeValue } from "@quipu/state";
import type { RemoteShard } from "../../src/forwarding/remote-shard.ts";
import type { Caller } from "../../src/requests/caller.ts";
import type { ClusterLog } from "../cluster-log.ts";
import { get, text } from "../replica-world.ts";
import { ForwardingWorld, type ForwardingWorldOptions } from "./forwarding-world.ts";

const keys = ["a", "b"].map(text);

/** The combined knowledge of all clients about one counter, to which each adds 1. */
class Count {
  /** Values that additions have returned. */
  readonly returned = new Set<number>();
  submitted = 0;
  inDoubt = 0;
  refused = 0;
  highest = 0;
}

interface Asked {
  readonly key: number;
  readonly type: "add" | "read" | "readInOrder";
  /** The highest value that was returned to anyone before. */
  readonly atLeast: number;
}

/** Sends a few commands at a time, and checks each reply as it comes. */
class Client implements Caller {
  readonly problems: string[];
  readonly #counts: readonly Count[];
  readonly #asked: Asked[] = [];
  #next = 0;
  /** By key: the highest value that this client has seen. */
  readonly #seen: number[] = keys.map(() => 0);

  constructor(counts: readonly Count[], problems: string[]) {
    this.#counts = counts;
    this.problems = problems;
  }

  get isIdle(): boolean {
    return this.#next === this.#asked.length;
  }

  ask(remoteShard: RemoteShard, key: number, type: Asked["type"]): void {
    const count = this.#counts[key] as Count;
    const tag = this.#asked.push({ key, type, atLeast: count.highest }) - 1;
    const bytes = keys[key] as Uint8Array;
    if (type === "add") {
      count.submitted += 1;
      remoteShard.submit(this, tag, { type, database: 0, bytes, start: 0, end: bytes.length, delta: 1 });
    } else remoteShard.submit(this, tag, { type, operation: { ...get(""), key: bytes } });
  }

  #take(tag: number): { readonly asked: Asked; readonly count: Count } {
    if (tag !== this.#next) this.problems.push(`reply ${tag} came before ${this.#next}`);
    this.#next = tag + 1;
    const asked = this.#asked[tag] as Asked;
    return { asked, count: this.#counts[asked.key] as Count };
  }

  deliverInteger(tag: number, value: Int64): void {
    const { asked, count } = this.#take(tag);
    const number = Number(value);
    if (count.returned.has(number)) this.problems.push(`two additions returned ${number}`);
    count.returned.add(number);
    count.highest = Math.max(count.highest, number);
    this.#see(asked, number, count);
  }

  deliver(tag: number, outcome: OutcomeValue): void {
    const { asked, count } = this.#take(tag);
    const value = outcome.type === "integer" ? Number(outcome.value) : 0;
    this.#see(asked, value, count);
  }

  #see({ key, atLeast, type }: Asked, value: number, { submitted }: Count): void {
    const seen = this.#seen[key] as number;
    if (value < seen || (type === "add" && value === seen))
      this.problems.push(`${type} returned ${value} after ${seen}`);
    if (value < atLeast) this.problems.push(`${type} returned ${value}, and ${atLeast} was known before`);
    if (value > submitted) this.problems.push(`${type} returned ${value} of ${submitted}`);
    this.#seen[key] = value;
  }

  fail(tag: number, error: QuipuError): void {
    const { asked, count } = this.#take(tag);
    if (asked.type !== "add") {
      if (error.outcome !== "definite") this.problems.push(`a read failed with ${error.code}`);
    } else if (error.outcome === "definite") count.refused += 1;
    else count.inDoubt += 1;
  }

  localReply(): void {}

  flush(): void {}
}

function reconnect(log: ClusterLog, connected: boolean): void {
  log.connected = connected;
  log.deliver();
}

export interface Run {
  readonly problems: readonly string[];
  readonly inDoubt: number;
  readonly refused: number;
  readonly answered: number;
}

export interface RunOptions extends ForwardingWorldOptions {
  /** The percentage of steps in which the process of a forwarding node is restarted. */
  readonly forwardersEnd?: number;
  /** The percentage of steps in which a node with a replica loses or regains its connection to the log. */
  readonly cuts?: number;
  /** The failpoint: the new process writes under the incarnation of the old one. */
  readonly reusesIncarnation?: boolean;
}

export async function runForwarding(
  seed: number,
  { forwardersEnd = 1, cuts = 3, reusesIncarnation, ...options }: RunOptions = {},
): Promise<Run> {
  const limits = { recordsInFlightMax: 4, recordBytesTarget: 60 };
  const remoteShardLimits = { serviceSilentMsMax: 60, pingMs: 15, replyMsMax: 80, avoidMs: 100 };
  const faults = { lost: 3, repeated: 10, delayMsMax: 8 };
  const world = await ForwardingWorld.open({ seed, limits, remoteShardLimits, ...faults, ...options });
  const { random } = world;
  const counts = keys.map(() => new Count());
  const problems: string[] = [];
  let remoteShards = [0, 1].map((number) => ({ number, incarnation: 1, remoteShard: world.remoteShard(number) }));
  let clients = remoteShards.map(() => [0, 1, 2].map(() => new Client(counts, problems)));
  for (let step = 0; step < 400; step++) {
    const at = random.uint32() % remoteShards.length;
    const client = (clients[at] as Client[])[random.uint32() % 3] as Client;
    const { remoteShard } = remoteShards[at] as { readonly remoteShard: RemoteShard };
    if (client.isIdle && random.chance(30, 100)) client.ask(remoteShard, random.uint32() % 2, "read");
    else if (client.isIdle) {
      for (let burst = random.uint32() % 6; burst >= 0; burst--) {
        client.ask(remoteShard, random.uint32() % 2, random.chance(80, 100) ? "add" : "readInOrder");
      }
    }
    const node = world.hosts[random.uint32() % 3];
    if (node !== undefined && random.chance(3, 100)) {
      // One at a time, so that the others remember what it has answered.
      const down = world.hosts.find(({ replica }) => replica === undefined);
      if (down === undefined) world.kill(node);
      else await world.start(down);
    }
    const cut = world.hosts[random.uint32() % 3];
    if (cut?.replica !== undefined && random.chance(cuts, 100)) reconnect(cut.log, !cut.log.connected);
    if (random.chance(forwardersEnd, 100)) {
      remoteShards[at]?.remoteShard.close();
      const { number, incarnation } = remoteShards[at] as { readonly number: number; readonly incarnation: number };
      const next = reusesIncarnation === true ? incarnation : incarnation + 1;
      remoteShards = remoteShards.with(at, { number, incarnation: next, remoteShard: world.remoteShard(number, next) });
      clients = clients.with(
        at,
        [0, 1, 2].map(() => new Client(counts, problems)),
      );
    }
    await world.pass(random.uint32() % 20);
  }
  for (const { log } of world.hosts) reconnect(log, true);
  for (const host of world.hosts) if (host.replica === undefined) await world.start(host);
  const isDone = (): boolean => clients.flat().every(({ isIdle }) => isIdle);
  await world.pass(15_000, isDone);
  if (!isDone()) problems.push("some clients got no reply");
  const failures = (): number => counts.reduce((sum, { inDoubt, refused }) => sum + inDoubt + refused, 0);
  const before = failures();
  for (const [at, { remoteShard }] of remoteShards.entries()) clients[at]?.[0]?.ask(remoteShard, 0, "add");
  await world.pass(15_000, isDone);
  if (failures() > before || !isDone()) problems.push("a client got an error although all is well again");
  await world.pass(300);
  for (const [key, count] of counts.entries()) {
    const outcome = world.hosts[0]?.replica?.machine.read({ ...get(""), key: keys[key] as Uint8Array });
    const final = outcome?.type === "integer" ? Number(outcome.value) : 0;
    const answered = count.returned.size;
    if (final < answered || final > answered + count.inDoubt) {
      problems.push(`the counter is ${final}: ${answered} additions were answered, ${count.inDoubt} are in doubt`);
    }
  }
  for (const error of world.fatal) problems.push(String(error));
  const sum = (of: (count: Count) => number): number => counts.reduce((total, count) => total + of(count), 0);
  return {
    problems,
    inDoubt: sum(({ inDoubt }) => inDoubt),
    refused: sum(({ refused }) => refused),
    answered: sum(({ returned }) => returned.size),
  };
}
