/** Encodes searches in a shard whose replicas are on other nodes, and their results. */
import { type ByteReader, type ByteWriter, DecodeError, unreachable } from "@quipu/core";
import {
  type Breach,
  type CountedUser,
  type OutcomeValue,
  readCommand,
  readOutcome,
  type RuleList,
  stateResources,
  systemDatabase,
  type Usage,
  writeCommand,
  writeOutcome,
} from "@quipu/state";
import type { SearchResult, ShardSearch } from "../requests/shard-search.ts";

const examplesMax = 100;

/** The maximum length of a list; more than the number of users can be. */
const itemsMax = 100_000;
const usageFields = [...stateResources, "usedUpShares"] as const;
const searchTypes = ["windows", "breaches", "usage", "holds"] as const;

export function writeSearch(writer: ByteWriter, search: ShardSearch): void {
  writer.u8(searchTypes.indexOf(search.type));
  switch (search.type) {
    case "windows":
      return;
    case "breaches":
      writer.u8(search.database);
      for (const list of [search.present, search.next]) {
        writeCommand(writer, { type: "adoptRules", database: systemDatabase, list });
      }
      return;
    case "usage":
      writer.varint(search.resources);
      return writeList(writer, search.users, ({ name, prefixes }) => {
        writer.bytesWithLength(new TextEncoder().encode(name));
        writePrefixes(writer, prefixes);
      });
    case "holds":
      writePrefixes(writer, search.prefixes);
      return writer.varint(search.untilMs);
    default:
      return unreachable(search);
  }
}

/** Decodes a search. Throws DecodeError. */
export function readSearch(reader: ByteReader): ShardSearch {
  const type = searchTypes[reader.u8()];
  switch (type) {
    case "windows":
      return { type };
    case "breaches":
      return { type, database: reader.u8(), present: readRules(reader), next: readRules(reader) };
    case "usage": {
      const user = (): CountedUser => ({
        name: new TextDecoder().decode(reader.bytes()),
        prefixes: readPrefixes(reader),
      });
      return { type, resources: reader.varint(), users: readList(reader, user) };
    }
    case "holds":
      return { type, prefixes: readPrefixes(reader), untilMs: reader.varint() };
    case undefined:
      throw new DecodeError("an unknown search");
    default:
      return unreachable(type);
  }
}

function writeList<Item>(writer: ByteWriter, items: readonly Item[], write: (item: Item) => void): void {
  writer.varint(items.length);
  for (const item of items) write(item);
}

function readList<Item>(reader: ByteReader, read: () => Item): readonly Item[] {
  return Array.from({ length: reader.itemCount(itemsMax, 1) }, read);
}

function writePrefixes(writer: ByteWriter, prefixes: readonly Uint8Array[]): void {
  writeList(writer, prefixes, (prefix) => writer.bytesWithLength(prefix));
}

function readPrefixes(reader: ByteReader): readonly Uint8Array[] {
  return readList(reader, () => reader.bytes().slice());
}

function readRules(reader: ByteReader): RuleList {
  const command = readCommand(reader);
  if (command.type !== "adoptRules") throw new DecodeError(`${command.type} instead of rules`);
  return command.list;
}

export function writeSearchResult(writer: ByteWriter, { count, examples, usage, holds }: SearchResult): void {
  writer.varint(count);
  writer.varint(examples.length);
  for (const { key, value, held, expires } of examples) {
    writer.bytesWithLength(key);
    writeOutcome(writer, typeof value === "object" ? { type: "bytes", value } : { type: "integer", value });
    for (const sum of held) writer.int64(sum);
    writer.u8(expires ? 1 : 0);
  }
  writeList(writer, usage, (used) => {
    for (const resource of usageFields) writer.varint(used[resource]);
  });
  writeList(writer, holds, ({ database, key }) => {
    writer.u8(database);
    writer.bytesWithLength(key);
  });
}

/** Decodes the result of a search. Throws DecodeError. */
export function readSearchResult(reader: ByteReader): SearchResult {
  const count = reader.varint();
  const examples = Array.from({ length: reader.itemCount(examplesMax, 4) }, (): Breach => ({
    key: reader.bytes().slice(),
    value: valueOf(readOutcome(reader)),
    held: [reader.int64(), reader.int64()],
    expires: reader.u8() === 1,
  }));
  const usage = readList(
    reader,
    () => Object.fromEntries(usageFields.map((each) => [each, reader.varint()])) as Record<keyof Usage, number>,
  );
  const holds = readList(reader, () => ({ database: reader.u8(), key: reader.bytes().slice() }));
  return { count, examples, usage, holds };
}

function valueOf(outcome: OutcomeValue): Breach["value"] {
  if (outcome.type === "bytes" || outcome.type === "integer") return outcome.value;
  throw new DecodeError(`${outcome.type} is not the value of a counter`);
}
