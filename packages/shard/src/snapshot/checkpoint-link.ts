/** Presents the published checkpoints of a shard as another member: answers the requests of a fetcher from the blobs. */
import { type MemberId, memberId } from "@quipu/consensus";
import { isVersionError, QuipuError } from "@quipu/core";
import type { PeerMessage, SnapshotChunk, SnapshotRefused, SnapshotRequest } from "@quipu/protocol";
import { isDamage } from "../common/log-errors.ts";
import type { BlobCheckpoints } from "./blob-checkpoints.ts";
import type { ShardMessageType, SnapshotLink } from "./settings.ts";

export interface CheckpointLinkOptions {
  readonly member: MemberId;
  readonly blobs: BlobCheckpoints;
  /** Returns the published checkpoints, oldest first. */
  readonly published: () => readonly { readonly upload: number; readonly position: number }[];
  /** Called if a checkpoint is missing or damaged, or if none reaches the position that the replica needs. */
  readonly onUnusable: (text: string, upload?: number) => void;
  readonly onFatal: (error: unknown) => void;
}

/** An id that no node gets. */
const datastoreMember: MemberId = memberId(0xffff_fc00);

type Handler = (from: MemberId, message: PeerMessage) => void;

interface Offer {
  readonly transfer: number;
  readonly upload: number;
  isUnusable: boolean;
}

export class CheckpointLink implements SnapshotLink {
  readonly member: MemberId;
  readonly #options: CheckpointLinkOptions;
  readonly #handlers: Map<ShardMessageType, Handler> = new Map();
  /** The transfer in progress, and the upload that it reads. */
  #offered: Offer | undefined;
  /** The offsets that are being read. The fetcher repeats its requests if the datastore is slow. */
  readonly #reading = new Set<string>();

  constructor(options: CheckpointLinkOptions) {
    this.member = options.member;
    this.#options = options;
  }

  peers(): readonly MemberId[] {
    return [datastoreMember];
  }

  send(_to: MemberId, message: PeerMessage): void {
    if (message.type !== "snapshotRequest") return;
    const key = `${message.transfer} ${message.checksum} ${message.offset}`;
    if (this.#reading.has(key)) return;
    this.#reading.add(key);
    this.#answer(message)
      .finally(() => this.#reading.delete(key))
      .then((answer) => this.#handlers.get(answer.type)?.(datastoreMember, answer))
      .catch((error: unknown) => {
        // Otherwise the datastore is unreachable, and the fetcher repeats its request.
        if (!(error instanceof QuipuError) || isVersionError(error)) this.#options.onFatal(error);
      });
  }

  handle<Type extends ShardMessageType>(
    type: Type,
    handler: (from: MemberId, message: Extract<PeerMessage, { readonly type: Type }>) => void,
  ): void {
    this.#handlers.set(type, handler as Handler);
  }

  onDamaged(transfer: number): void {
    if (this.#offered?.transfer === transfer) this.#giveUp(this.#offered);
  }

  readonly hasSnapshotAt = (atLeast: number): boolean =>
    this.#options.published().some(({ position }) => position >= atLeast);

  async hasIntactState(): Promise<boolean> {
    const { blobs, published } = this.#options;
    try {
      for (const { upload } of published().toReversed()) if (await blobs.isIntact(upload)) return true;
    } catch (error) {
      if (error instanceof QuipuError) return false;
      throw error;
    }
    // Without a checkpoint, the log has everything.
    return published().length === 0;
  }

  #giveUp(offer: Offer): void {
    const { published, onUnusable } = this.#options;
    offer.isUnusable = true;
    if (published().some(({ upload }) => upload === offer.upload))
      onUnusable(`a part of checkpoint ${offer.upload} is missing or damaged`, offer.upload);
  }

  async #answer(request: SnapshotRequest): Promise<SnapshotChunk | SnapshotRefused> {
    const { blobs, onUnusable } = this.#options;
    const { shard, transfer, offset, atLeast } = request;
    if (request.totalBytes === 0) this.#choose(request);
    const offered = this.#offered;
    if (offered === undefined) onUnusable(`no published checkpoint reaches position ${atLeast}`);
    else {
      const manifest = await blobs.manifest(offered.upload).catch((error: unknown): undefined => {
        if (!isDamage(error)) throw error;
      });
      const data = manifest && (await blobs.read(manifest, offset));
      if (manifest !== undefined && data !== undefined) {
        const { position, totalBytes, checksum, logStart } = manifest;
        return { type: "snapshotChunk", shard, transfer, position, totalBytes, checksum, logStart, offset, data };
      }
      this.#giveUp(offered);
    }
    return { type: "snapshotRefused", shard, transfer, reason: "unavailable" };
  }

  /**
   * Chooses the newest checkpoint, unless the fetcher has just failed with it. A fetcher that finds damage begins a new
   * transfer; one that has succeeded asks for a later position.
   */
  #choose({ transfer, atLeast }: SnapshotRequest): void {
    const last = this.#offered;
    const able = this.#options.published().filter(({ position }) => position >= atLeast);
    const isAble = able.some(({ upload }) => upload === last?.upload);
    if (isAble && last?.transfer === transfer && !last.isUnusable) return;
    const chosen = able.findLast(({ upload }) => upload !== last?.upload) ?? able.at(-1);
    this.#offered = chosen && { transfer, upload: chosen.upload, isUnusable: false };
  }
}
