/** Carries the requests for patches of damaged files between the replicas of a shard, and their answers. */
import type { MemberId } from "@quipu/consensus";
import {
  ByteReader,
  ByteWriter,
  type Clock,
  type Codec,
  codec,
  QuipuError,
  type Random,
  unlessMalformed,
} from "@quipu/core";
import { forwardedBytesMax } from "@quipu/protocol";
import { isPatchFor, type Patch, type PatchRequest } from "@quipu/store";
import { peerAfter } from "../snapshot/fetcher.ts";
import type { ShardLink, SnapshotSettings } from "../snapshot/settings.ts";

export interface PatchLinkOptions {
  readonly shard: number;
  readonly link: ShardLink;
  readonly clock: Pick<Clock, "setTimer">;
  readonly random: Random;
  readonly settings: Pick<SnapshotSettings, "chunkTimeoutMs" | "peerTimeoutMs">;
  /** Returns the position from which the shard went on after its last recovery; 0 if it had none. */
  readonly recoveredAt: () => number;
  /** Reads a patch for another replica. */
  readonly read: (request: PatchRequest) => Promise<Patch | undefined>;
  readonly onFatal: (error: unknown) => void;
}

const { bytes, flag, struct, u32, varint } = codec;

const latin1: Codec<string> = {
  bytesMin: 1,
  write: (writer, text) => bytes.write(writer, Buffer.from(text, "latin1")),
  read: (reader) => Buffer.from(bytes.read(reader)).toString("latin1"),
};

const requestCodec = struct<PatchRequest>({
  name: latin1,
  isRetained: flag,
  interval: struct({ after: varint, upTo: varint }),
  start: varint,
  end: varint,
  from: latin1,
  to: latin1,
  positionMin: varint,
  positionMax: varint,
});

const messageCodec = codec.union("type", {
  request: [0, { id: u32, request: requestCodec }],
  patch: [1, { id: u32, patch: struct<Patch>({ entries: bytes, upTo: latin1, position: varint, isWhole: flag }) }],
  refused: [2, { id: u32 }],
});

type Message = codec.ValueOf<typeof messageCodec>;

export class PatchLink {
  readonly #options: PatchLinkOptions;
  /** The requests that wait for an answer, by their ids. */
  readonly #waiting = new Map<number, (patch: Patch | undefined) => void>();
  /** The members for which a patch is being read. They repeat what is ignored meanwhile. */
  readonly #reading = new Set<MemberId>();
  /** The member that is asked first. */
  #first: MemberId;

  constructor(options: PatchLinkOptions) {
    this.#options = options;
    this.#first = options.link.member;
    options.link.handle("patch", (from, { body }) => this.#receive(from, body));
  }

  /** Asks the other replicas in turn. Resolves to undefined if none has a patch. */
  async fetch(wanted: Omit<PatchRequest, "positionMin">, signal: AbortSignal): Promise<Patch | undefined> {
    const { link, recoveredAt } = this.#options;
    const request = { ...wanted, positionMin: recoveredAt() };
    const peers = link.peers().filter((peer) => peer !== link.member);
    for (const peer of peers.toSorted((left, right) => Number(right === this.#first) - Number(left === this.#first))) {
      signal.throwIfAborted();
      const patch = await this.#ask(peer, request, signal);
      if (patch === undefined || !isPatchFor(request, patch)) continue;
      this.#first = peer;
      return patch;
    }
    signal.throwIfAborted();
    return undefined;
  }

  /** Asks another replica first from now on, because the patches of this one may not fit. */
  preferNext(): void {
    this.#first = peerAfter(this.#options.link.peers(), this.#first);
  }

  #ask(peer: MemberId, request: PatchRequest, signal: AbortSignal): Promise<Patch | undefined> {
    const { clock, random, settings } = this.#options;
    const id = random.uint32();
    return new Promise((resolve) => {
      let cancelTimer: (() => void) | undefined;
      const giveUp = (): void => finish(undefined);
      const finish = (patch: Patch | undefined): void => {
        cancelTimer?.();
        signal.removeEventListener("abort", giveUp);
        this.#waiting.delete(id);
        resolve(patch);
      };
      const send = (waitedMs: number): void => {
        if (waitedMs >= settings.peerTimeoutMs || !this.#send(peer, { type: "request", id, request })) return giveUp();
        cancelTimer = clock.setTimer(settings.chunkTimeoutMs, () => send(waitedMs + settings.chunkTimeoutMs));
      };
      this.#waiting.set(id, finish);
      signal.addEventListener("abort", giveUp);
      send(0);
    });
  }

  /** Returns false if the message is too long. */
  #send(to: MemberId, message: Message): boolean {
    const { link, shard } = this.#options;
    const writer = new ByteWriter();
    messageCodec.write(writer, message);
    if (writer.length > forwardedBytesMax) return false;
    link.send(to, { type: "patch", shard, body: writer.bytes() });
    return true;
  }

  #receive(from: MemberId, body: Uint8Array): void {
    const message = unlessMalformed(() => messageCodec.read(new ByteReader(body)));
    if (message === undefined) return;
    if (message.type === "request") void this.#answer(from, message.id, message.request);
    else this.#waiting.get(message.id)?.(message.type === "patch" ? message.patch : undefined);
  }

  async #answer(to: MemberId, id: number, request: PatchRequest): Promise<void> {
    if (this.#reading.has(to)) return;
    this.#reading.add(to);
    const patch = await this.#options.read(request).catch((error: unknown): undefined => {
      if (!(error instanceof QuipuError)) this.#options.onFatal(error);
    });
    this.#reading.delete(to);
    if (patch === undefined || !this.#send(to, { type: "patch", id, patch })) this.#send(to, { type: "refused", id });
  }
}
