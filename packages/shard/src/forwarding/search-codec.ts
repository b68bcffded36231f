/** Encodes searches in a shard whose replicas are on other nodes, and their results. */
import { type Codec, codec, DecodeError, type Int64 } from "@quipu/core";
import {
  type Breach,
  type Census,
  type CountedUser,
  type KeyName,
  type LoweredLimit,
  type Operation,
  operationCodec,
  outcomeCodec,
  type OutcomeValue,
  type RuleList,
  stateResources,
  systemDatabase,
  type Usage,
} from "@quipu/state";
import type { SearchResult, ShardSearch } from "../requests/shard-search.ts";

const { copiedBytes, varint } = codec;

const examplesMax = 100;

/** The maximum length of a list; more than the number of users can be. */
const itemsMax = 100_000;

/** Text in UTF-8. */
export const textCodec: Codec<string> = codec.mapped(
  codec.bytes,
  (text: string) => new TextEncoder().encode(text),
  (bytes) => new TextDecoder().decode(bytes),
);

/** Rules travel as the operation that adopts them. */
const rules = codec.mapped(
  operationCodec,
  (list: RuleList): Operation => ({ type: "adoptRules", database: systemDatabase, list }),
  (operation) => {
    if (operation.type !== "adoptRules") throw new DecodeError(`${operation.type} instead of rules`);
    return operation.list;
  },
);

const prefixes = codec.list(copiedBytes, itemsMax);
const users = codec.list(codec.struct<CountedUser>({ name: textCodec, prefixes }), itemsMax);
const lowered = codec.list(codec.struct<LoweredLimit>({ plan: varint, limit: varint, size: varint }), itemsMax);

export const searchCodec: Codec<ShardSearch> = codec.union<ShardSearch>("type", {
  windows: [0, {}],
  breaches: [1, { database: codec.u8, present: rules, next: rules }],
  usage: [2, { resources: varint, users }],
  holds: [3, { prefixes, untilMs: varint }],
  rules: [4, {}],
  customers: [5, { database: codec.u8, prefix: copiedBytes, claimed: prefixes, readsCounters: codec.flag, lowered }],
});

const value = codec.mapped(
  outcomeCodec,
  (of: Breach["value"]): OutcomeValue =>
    typeof of === "object" ? { type: "bytes", value: of } : { type: "integer", value: of },
  (outcome) => {
    if (outcome.type === "bytes" || outcome.type === "integer") return outcome.value;
    throw new DecodeError(`${outcome.type} is not the value of a counter`);
  },
);

const held = codec.mapped(
  codec.struct<Record<"taken" | "added", Int64>>({ taken: codec.int64, added: codec.int64 }),
  ([taken, added]: Breach["held"]) => ({ taken, added }),
  ({ taken, added }) => [taken, added] as const,
);

const usage = codec.struct<Usage>(
  Object.fromEntries([...stateResources, "usedUpShares"].map((name) => [name, varint])) as codec.Fields<Usage>,
);

const census = codec.struct<Census>({
  rulesVersion: varint,
  plans: codec.list(codec.struct<Census["plans"][number]>({ plan: varint, customers: varint }), itemsMax),
  unplanned: varint,
  above: codec.list(varint, itemsMax),
  obstacle: codec.nullable(copiedBytes),
});

const commonResult = codec.struct<Omit<SearchResult, "census">>({
  count: varint,
  examples: codec.list(
    codec.struct<Breach>({
      key: copiedBytes,
      type: codec.oneOf(["string", "hash", "set", "zset"]),
      value,
      held,
      expires: codec.flag,
      hasGrants: codec.flag,
    }),
    examplesMax,
  ),
  usage: codec.list(usage, itemsMax),
  holds: codec.list(codec.struct<KeyName>({ database: codec.u8, key: copiedBytes }), itemsMax),
  rules: codec.nullable(rules),
});

/** It must end its message. A census follows only if there is one, so that version 1.0 can read the other results. */
export const searchResultCodec: Codec<SearchResult> = {
  bytesMin: commonResult.bytesMin,
  write(writer, result) {
    commonResult.write(writer, result);
    if (result.census !== undefined) census.write(writer, result.census);
  },
  read(reader) {
    const result = commonResult.read(reader);
    return reader.remaining === 0 ? result : { ...result, census: census.read(reader) };
  },
};
