/**
 * Clients publish messages, alone and in scripts and transactions, some of which fail. Subscribers go from node to node.
 * A subscriber never gets a message twice, or one that was not committed. As long as its subscription lasts, it misses
 * none, and gets those of PUBLISH in the order of their channel.
 */
import { QuipuError } from "@quipu/core";
import { Subscriber } from "@quipu/shard";
import { channelDatabases, type OnceCommand } from "@quipu/state";
import type { ClusterHost } from "../cluster/host.ts";
import { check } from "../failure.ts";
import { bytesOf, outcomeText, textOf } from "../text.ts";
import { type MixedWorkload, named, replace, scriptCall, transaction, type WorkloadOptions } from "./workload.ts";

const prefix = "channel ";
const channels = 3;
const keys = 8;
const readUsMax = 40_000;
/** The time within which an acknowledged message must arrive. Nodes may be paused, or have to elect a leader first. */
const lateUsMax = 30_000_000;

const publishing = "redis.call('PUBLISH', ARGV[1], ARGV[2]) return assert(ARGV[3] == 'true') and 1";

/** A message. Its text is its number. */
interface Sent {
  readonly channel: string;
  readonly commits: boolean;
  readonly isFromScript: boolean;
  /** The number of the first message that was sent after this one was acknowledged. Infinity until then. */
  precedes: number;
}

/** A client's subscription on one node. */
interface Listening {
  readonly subscriber: Subscriber;
  readonly isPrefix: boolean;
  hasMissed: boolean;
  /** Set once the node has confirmed the subscription. */
  unsubscribe?: () => void;
}

export class ChannelWorkload implements MixedWorkload {
  readonly #options: WorkloadOptions;
  readonly #hosts: readonly ClusterHost[];
  readonly #sent: Sent[] = [];

  constructor(options: WorkloadOptions, hosts: readonly ClusterHost[]) {
    this.#options = options;
    this.#hosts = hosts;
  }

  async step(): Promise<void> {
    const { random, asker } = this.#options;
    const channel = `${prefix}${random.below(channels)}`;
    const sent = { channel, commits: random.chance(3, 4), isFromScript: random.chance(1, 2), precedes: Infinity };
    const text = String(this.#sent.push(sent) - 1);
    const outcome = await asker.askUntilKnown(`publish${text}`, this.#commandOf(sent, text));
    const hasFailed = outcome.type === "error" || (outcome.type === "bytes" && textOf(outcome.value).startsWith("-"));
    check(hasFailed !== sent.commits, "reply-differs", () => `message ${text} was answered ${outcomeText(outcome)}`);
    sent.precedes = this.#sent.length;
  }

  #commandOf({ channel, commits, isFromScript }: Sent, text: string): OnceCommand["command"] {
    const { random } = this.#options;
    const draw = (): string => `publisher ${random.below(keys)}`;
    const key = draw();
    if (isFromScript)
      return scriptCall(publishing, random.chance(1, 2) ? [key] : [key, draw()], [channel, text, String(commits)]);
    const publish = { type: "publish", ...named(channel), isSharded: false, message: bytesOf(text) } as const;
    if (commits && random.chance(1, 2)) return publish;
    return transaction("all", [publish, replace(key, commits ? 0 : "text"), { type: "add", ...named(key), delta: 1 }]);
  }

  /** Subscribes to all channels, or to one, again and again until the clients end. */
  async listen(isPrefix: boolean): Promise<void> {
    const { random, asker, isOver } = this.#options;
    const heard = new Set<number>();
    while (!isOver()) {
      const host = this.#hosts[random.below(this.#hosts.length)] as ClusterHost;
      const listening = host.isReachable && !host.isPaused ? await this.#subscribe(host, isPrefix) : undefined;
      if (listening === undefined) await asker.pause(readUsMax);
      else await this.#follow(host, listening, heard);
    }
  }

  /** Returns undefined if the node refuses or dies. */
  async #subscribe({ process, incarnation }: ClusterHost, isPrefix: boolean): Promise<Listening | undefined> {
    const handler = process?.clientHandler;
    if (process === undefined || handler === undefined) return undefined;
    const { events } = process;
    const key = bytesOf(isPrefix ? prefix : `${prefix}0`);
    const query = { database: channelDatabases.plain, key, isPrefix, scope: bytesOf(prefix) };
    const onMissed = (): void => void (listening.hasMissed = true);
    const subscriber = new Subscriber({ backlogBytesMax: Infinity, onMessages: () => undefined, onMissed });
    const listening: Listening = { subscriber, isPrefix, hasMissed: false };
    const opening: { error?: unknown } = {};
    events
      .catchUp(handler)
      .then(async (start) => {
        const subscription = events.channels.add(subscriber, query, start, undefined);
        await events.channels.begun([subscription]);
        listening.unsubscribe = () => events.channels.remove(subscriber, subscription);
      })
      .catch((error: unknown) => (opening.error = error));
    while (incarnation.alive && opening.error === undefined) {
      if (listening.unsubscribe !== undefined) return listening;
      await this.#options.asker.pause(readUsMax);
    }
    if (opening.error instanceof Error && !(opening.error instanceof QuipuError)) throw opening.error;
    return undefined;
  }

  /** Reads for a while, and then until all messages have come that were acknowledged meanwhile. */
  async #follow(host: ClusterHost, listening: Listening, heard: Set<number>): Promise<void> {
    const { random, asker, isOver, nowUs } = this.#options;
    const { incarnation } = host;
    const first = this.#sent.length;
    const read = async (): Promise<boolean> => {
      do await asker.pause(readUsMax);
      while (incarnation.alive && host.isPaused);
      if (!incarnation.alive || listening.hasMissed) return false;
      for (const taken of listening.subscriber.take()) {
        if (taken !== undefined) this.#hear(Number(textOf(taken[1].message)), heard);
      }
      return true;
    };
    const patience = random.chance(1, 2) ? 5 : 100;
    while ((await read()) && !isOver() && !random.chance(1, patience));
    const isOwed = ({ channel, commits, precedes }: Sent): boolean =>
      commits && precedes < Infinity && (listening.isPrefix || channel === `${prefix}0`);
    const owed = this.#sent.flatMap((sent, number) => (number >= first && isOwed(sent) ? [number] : []));
    const missing = (): readonly number[] => owed.filter((number) => !heard.has(number));
    const untilUs = nowUs() + lateUsMax;
    while (missing().length > 0 && (await read())) {
      check(nowUs() < untilUs, "messages", () => `a subscriber has missed the messages ${missing().join()}`);
    }
    if (incarnation.alive) listening.unsubscribe?.();
  }

  #hear(number: number, heard: Set<number>): void {
    const sent = this.#sent[number] as Sent;
    check(sent.commits, "messages", () => `message ${number} has come, but its request failed`);
    check(!heard.has(number), "messages", () => `message ${number} has come twice`);
    const later = this.#sent.findIndex(
      ({ channel, isFromScript }, other) =>
        other >= sent.precedes && heard.has(other) && channel === sent.channel && !isFromScript,
    );
    check(sent.isFromScript || later < 0, "messages", () => `message ${number} has come after ${later}`);
    heard.add(number);
    this.#options.effects.count("message received");
  }
}
