/** Encodes what nodes send each other about events: the bodies of `EventsMessage` of packages/protocol. */
import type { MemberId } from "@quipu/consensus";
import { ByteReader, ByteWriter, type Codec, codec, DecodeError, Listeners, unlessMalformed } from "@quipu/core";
import { type ChangedBy, lsnCodec, slotSetCodec } from "@quipu/state";
import type { ShardLink } from "../snapshot/settings.ts";
import type { ChannelRange, Departure, EventPage, EventQuery, Leg, ReportedEvent } from "./event.ts";
import { lostRangesMax } from "./event-reader.ts";
import { SlotPositions, type SlotRun } from "./slot-positions.ts";

/** The longest time for which a poll waits. The empty reply shows that the replica is alive, and its position. */
export const pollMsMax = 1_000;

const { copiedBytes, flag, int64, list, oneOf, optional, u8, varint } = codec;

/** More than the queue of a reader holds. */
const itemsMax = 100_000;

const encoder = new TextEncoder();
const decoder = new TextDecoder();

/** Only the owner: the limits of a user are checked on the node of its client. */
const user = codec.mapped(
  optional(codec.bytes),
  (value: EventQuery["user"]) => (value?.owner === undefined ? undefined : encoder.encode(value.owner)),
  (bytes): EventQuery["user"] => bytes && { owner: decoder.decode(bytes), limits: {} },
);

const query = codec.struct<Omit<EventQuery, "skipsPresentValue">>({
  database: u8,
  key: copiedBytes,
  isPrefix: flag,
  only: oneOf([undefined, "warnings"]),
  includesOperations: optional(flag),
  user,
});

/** One of a few words, or a value. */
function wordOr<const Word extends string | null, Value>(
  words: readonly Word[],
  other: Codec<Value>,
): Codec<Word | Value> {
  const kind = oneOf([undefined, ...words]);
  return {
    bytesMin: 1,
    write(writer, value) {
      const word = words.find((each) => each === value);
      kind.write(writer, word);
      if (word === undefined) other.write(writer, value as Value);
    },
    read(reader) {
      const word = kind.read(reader);
      return word === undefined ? other.read(reader) : word;
    },
  };
}

/** As text, so that a node of an older version takes a new kind of operation like any that it has no word for. */
const changedBy = codec.mapped(
  codec.bytes,
  (name: ChangedBy) => encoder.encode(name),
  (bytes) => decoder.decode(bytes) as ChangedBy,
);

const ofKey = { shard: varint, position: lsnCodec, database: u8, key: copiedBytes };

const event = codec.union<ReportedEvent>("type", {
  change: [
    0,
    { ...ofKey, value: wordOr(["string", "hash", null, "set", "zset"], int64), changedBy: optional(changedBy) },
  ],
  warning: [
    1,
    { ...ofKey, field: codec.nullable(copiedBytes), end: oneOf(["below", "above"]), limit: int64, value: int64 },
  ],
  message: [2, { ...ofKey, index: varint, message: copiedBytes }],
});

const page = codec.struct<EventPage>({
  upTo: varint,
  events: list(event, itemsMax),
  lost: optional(list(codec.struct<ChannelRange>({ key: copiedBytes, isPrefix: flag }), lostRangesMax)),
  gap: oneOf([undefined, "removals", "changes"]),
  end: optional(
    codec.struct<NonNullable<EventPage["end"]>>({
      departure: optional(codec.struct<Departure>({ slots: slotSetCodec, upTo: varint })),
    }),
  ),
});

const runPosition = codec.mapped(
  optional(varint),
  (position: number) => (position === Infinity ? undefined : position),
  (position) => position ?? Infinity,
);

const slotPositions = codec.mapped(
  list(codec.struct<SlotRun>({ first: varint, position: runPosition }), itemsMax),
  ({ runs }: SlotPositions) => runs,
  (runs) => {
    const positions = SlotPositions.of(runs);
    if (positions === undefined) throw new DecodeError("the slots of a position do not ascend from 0");
    return positions;
  },
);

const start = codec.struct({
  leg: codec.struct<Leg>({ shard: varint, epoch: varint, slots: slotSetCodec }),
  query,
  after: slotPositions,
  /** See {@link Followed.isLive}. */
  isLive: flag,
  /** The position that the sender's clients have seen. A replica that is behind it must not say what "now" is. */
  atLeast: varint,
});

const pollId = {
  /** Names a series of polls with the same leg and query. */
  feed: varint,
  /** Counts the polls of the feed. */
  sequence: varint,
};

const messageCodec = codec.union("type", {
  /** Asks for the events of one shard. The reply comes when there are some, or after {@link pollMsMax}. */
  poll: [
    0,
    {
      ...pollId,
      /** Only in the first poll. Each later one continues after the reply to the one before. */
      start: optional(start),
    },
  ],
  reply: [
    1,
    {
      ...pollId,
      /** "refused": ask another replica. "searching": ask again. */
      page: wordOr(["refused", "searching"], page),
    },
  ],
  /** The feed has no readers any more. */
  close: [2, { feed: varint }],
  /** The sender has readers of these keys, and may ask any replica for their recent events. */
  watched: [3, { queries: list(query, itemsMax) }],
});

export type EventMessage = codec.ValueOf<typeof messageCodec>;
export type Poll = Extract<EventMessage, { readonly type: "poll" }>;
export type PollReply = Extract<EventMessage, { readonly type: "reply" }>;

/** Sends and receives the messages. They may be lost, repeated or late. */
export class EventLink {
  readonly #link: ShardLink;
  /** The messages for the side of the replicas. */
  readonly requests: Listeners<readonly [from: MemberId, Exclude<EventMessage, PollReply>]> = new Listeners();
  /** The messages for the side of the readers. */
  readonly replies: Listeners<readonly [from: MemberId, PollReply]> = new Listeners();

  /** `link` is that of the first shard, which reaches every node. */
  constructor(link: ShardLink) {
    this.#link = link;
    link.handle("events", (from, { body }) => {
      const message = unlessMalformed(() => messageCodec.read(new ByteReader(body)));
      if (message?.type === "reply") this.replies.notify([from, message]);
      else if (message !== undefined) this.requests.notify([from, message]);
    });
  }

  /** The other nodes. */
  get peers(): readonly MemberId[] {
    return this.#link.peers();
  }

  /** Returns the size of the message. */
  send(receivers: readonly MemberId[], message: EventMessage): number {
    const writer = new ByteWriter(256);
    messageCodec.write(writer, message);
    const body = writer.copy();
    for (const to of receivers) this.#link.send(to, { type: "events", shard: 0, body });
    return body.length;
  }
}
