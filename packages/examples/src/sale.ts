/**
 * A sale: ten thousand buyers want 500 seats in blocks on several shards. They hold seats, and then pay, pay too late,
 * give up, or are never heard of again, while nodes are killed. At the end exactly the seats that exist are sold, none
 * is held, and each block has what an independent ledger says.
 */
import { LocalCluster } from "@quipu/connectors/local-cluster/local-cluster";
import { type Random, SeededRandom } from "@quipu/core";
import type { ProgressOutput } from "@quipu/platform/terminal/progress";
import { delay } from "@quipu/testkit/delay";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { type Client, connect, isFailureOf } from "quipudb-client";
import { type ActEvent, Acts } from "./acts.ts";
import type { DemoResources } from "./demo.ts";
import { dramaActs } from "./drama.ts";
import { type SeatBlock, SeatPicture } from "./seat-picture.ts";
import { WriteProbe } from "./write-probe.ts";

export interface SaleOptions {
  readonly buyers: number;
  readonly seats: number;
  readonly seed: number;
  readonly shards: number;
  readonly output: ProgressOutput;
}

export interface SaleResult {
  readonly buyers: number;
  /** The number of buyers with each outcome. */
  readonly counts: Readonly<Record<Fate, number>>;
  readonly seats: number;
  readonly sold: number;
  /** Seats that are still held at the end. */
  readonly held: number;
  readonly seconds: number;
  readonly events: readonly ActEvent[];
  readonly differences: readonly { readonly key: string; readonly expected: number; readonly found: number }[];
}

type Fate = "paid" | "paidLate" | "tooLate" | "gaveUp" | "vanished" | "foundNothing";

const nodes = 3;
const callers = 64;
const blocks = 10;
/** The duration of a hold. It is short, so that many buyers pay too late during the demo. */
const holdMs = 1_500;
const thinkMsMax = 120;
/** On a busy machine, a node takes some seconds to start. Buyers wait for it instead of failing. */
const requestTimeoutMs = 60_000;
const startTimeoutMs = 120_000;
/** Pause between two buyers of a caller during an event, so that the sale does not end before it. */
const slowBuyerMs = 100;
/**
 * The timeout for selling the remaining seats. Holds of vanished buyers must expire first, which takes a little longer
 * on their other shards.
 */
const quietMsMax = 30_000;

export async function runSale(options: SaleOptions, resources: DemoResources): Promise<SaleResult> {
  const cluster = await LocalCluster.prepare({
    directory: resources.directory,
    nodes,
    startTimeoutMs,
    extraArguments: ["--log-level", "error", "--shards", String(options.shards)],
  });
  resources.cluster = cluster;
  await cluster.startNodes();
  const client = await connect(cluster.url, { requestTimeoutMs });
  resources.client = client;
  const sale = new Sale(client, options);
  await sale.open();
  const picture = new SeatPicture(sale.blocks, options.output);
  const probe = new WriteProbe(client);
  const acts = new Acts(cluster, dramaActs(), options.buyers, picture, probe.gaps);
  const startMs = performance.now();
  await Promise.race([sale.run(acts, picture), acts.failure]);
  await acts.finished();
  await sale.sellRest();
  await probe.stop();
  const seconds = (performance.now() - startMs) / 1000;
  picture.finish();
  const result = { ...(await sale.compare(cluster)), seconds, events: acts.events };
  await client.close();
  await cluster.stop();
  return result;
}

class Sale {
  readonly blocks: readonly SeatBlock[];
  readonly #client: Client;
  readonly #options: SaleOptions;
  readonly #random: Random;
  readonly #counts: Record<Fate, number> = {
    paid: 0,
    paidLate: 0,
    tooLate: 0,
    gaveUp: 0,
    vanished: 0,
    foundNothing: 0,
  };
  #buyers = 0;

  constructor(client: Client, options: SaleOptions) {
    this.#client = client;
    this.#options = options;
    this.#random = new SeededRandom(options.seed);
    const seats = Math.floor(options.seats / blocks);
    this.blocks = Array.from({ length: blocks }, (_, index) => ({
      name: `block:${index + 1}`,
      seats: seats + (index < options.seats % blocks ? 1 : 0),
      sold: 0,
      held: 0,
    }));
  }

  async open(): Promise<void> {
    for (const { name, seats } of this.blocks) {
      await this.#client.counter(name).set(seats);
      await this.#client.counter(name).setRule({ min: 0n });
    }
  }

  async run(acts: Acts, picture: SeatPicture): Promise<void> {
    const caller = async (): Promise<void> => {
      while (this.#buyers < this.#options.buyers || acts.isUnfinished) {
        this.#buyers += 1;
        this.#counts[await this.#buy()] += 1;
        picture.update(this.#buyers);
        acts.reached(this.#buyers);
        if (acts.isBehind) await delay(slowBuyerMs);
      }
    };
    await Promise.all(Array.from({ length: callers }, caller));
  }

  /** One buyer, who wants some seats side by side, or in two blocks. */
  async #buy(): Promise<Fate> {
    const first = this.#random.below(blocks);
    const chosen = this.#random.chance(1, 10) ? [first, (first + 1) % blocks] : [first];
    const wanted = chosen.map((index) => ({
      block: this.blocks[index] as SeatBlock,
      seats: 1 + this.#random.below(2),
    }));
    const amounts = Object.fromEntries(wanted.map(({ block, seats }) => [block.name, -seats]));
    const held = (sign: 1 | -1): void => wanted.forEach(({ block, seats }) => void (block.held += sign * seats));
    const hold = await this.#client.hold(amounts, { forMs: holdMs, owner: "demo" }).catch((error: unknown) => {
      // Even if a late copy of the request still made the hold, the hold would expire.
      if (isFailureOf("hold", error) && error.code === "OUT_OF_BOUNDS") return undefined;
      throw error;
    });
    if (hold === undefined) return "foundNothing";
    held(1);
    // Few buy in the end, so that the sale lasts.
    const draw = this.#random.below(100);
    const isLate = draw >= 5 && draw < 7;
    await delay(isLate ? holdMs + this.#random.below(holdMs) : this.#random.below(thinkMsMax));
    if (draw >= 7) {
      const vanishes = draw < 12;
      if (vanishes) void delay(holdMs).then(() => held(-1));
      else await hold[Symbol.asyncDispose]();
      if (!vanishes) held(-1);
      return vanishes ? "vanished" : "gaveUp";
    }
    const settled = await hold.settle().catch((error: unknown) => {
      if (isFailureOf("settle", error) && error.code === "OUT_OF_BOUNDS") return undefined;
      throw error;
    });
    held(-1);
    if (settled === undefined) return "tooLate";
    for (const { block, seats } of wanted) block.sold += seats;
    return settled.isLate ? "paidLate" : "paid";
  }

  /** Sells the seats that released and expired holds have freed. */
  async sellRest(): Promise<void> {
    const endMs = performance.now() + quietMsMax;
    for (const block of this.blocks) {
      while (block.sold < block.seats && performance.now() < endMs) {
        const hold = await this.#client
          .hold({ [block.name]: -block.seats }, { forMs: requestTimeoutMs, upTo: true })
          .catch(() => undefined);
        const seats = Number(-(hold?.amounts.get(block.name) ?? 0n));
        if (hold === undefined) await delay(slowBuyerMs);
        else if (await hold.settle()) block.sold += seats;
      }
    }
  }

  async compare(cluster: LocalCluster): Promise<Omit<SaleResult, "seconds" | "events">> {
    const [node] = cluster.nodes;
    if (node === undefined) throw new Error("a cluster without nodes");
    const server = await RawConnection.open(node.server.respPort);
    const differences: SaleResult["differences"][number][] = [];
    let held = 0;
    let sold = 0;
    for (const { name, seats, sold: expected } of this.blocks) {
      const value = Number(await this.#client.counter(name).get());
      held += value - Number(await server.ask("Q.AVAILABLE", name));
      sold += seats - value;
      if (seats - value !== expected) differences.push({ key: name, expected, found: seats - value });
    }
    server.close();
    return { buyers: this.#buyers, counts: this.#counts, seats: this.#options.seats, sold, held, differences };
  }
}
