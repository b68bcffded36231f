/** The commands on hashes that scripts can call: see calls.ts. */
import type { ExpiryChange } from "../common/codec-fields.ts";
import { fieldName } from "../common/field-name.ts";
import type { Database, KeyName } from "../common/keys.ts";
import type { Operation } from "../operations/operations.ts";
import type { Call, Row } from "./call.ts";
import { CallError, type Words } from "./words.ts";

const clear: ExpiryChange = { type: "clear" };

function field(words: Words, database: Database, at: number = 2): KeyName {
  return fieldName(database, words.key(1), words.bytes(at));
}

/** Returns the fields among the words after the key: all words, or every second one. */
function fieldsFrom(words: Words, database: Database, step: 1 | 2): readonly KeyName[] {
  const names: KeyName[] = [];
  for (let at = 2; at < words.count; at += step) names.push(field(words, database, at));
  return names;
}

function onFields(type: "delete" | "exists" | "getMany", arity: number): Row {
  return {
    arity,
    read(words, database) {
      const names = fieldsFrom(words, database, 1);
      const keys = names.map(({ key }) => key);
      const operation = { type, database: (names[0] as KeyName).database, keys } as Operation;
      return { operation, shape: type === "getMany" ? "text" : "integer" };
    },
  };
}

function setFields(isCounting: boolean): Row {
  return {
    arity: -4,
    read(words, database): Call {
      if (words.count % 2 === 1) throw new CallError(`ERR wrong number of arguments for '${words.name}' command`);
      const names = fieldsFrom(words, database, 2);
      const pairs = names.map(({ key }, index) => ({ key, value: words.bytes(3 + 2 * index) }));
      const on = { database: (names[0] as KeyName).database, pairs };
      if (isCounting) return { operation: { type: "setFields", ...on }, shape: "integer" };
      return { operation: { type: "setMany", ...on, ifNoneExists: false }, shape: "text" };
    },
  };
}

function whole(what: "all" | "names" | "values"): Row {
  return {
    arity: 2,
    read: (words, database) => ({ operation: { type: "fields", database, key: words.key(1), what }, shape: "text" }),
  };
}

export const hashRows: Readonly<Record<string, Row>> = {
  hdel: onFields("delete", -3),
  hexists: onFields("exists", 3),
  hget: {
    arity: 3,
    read: (words, database) => ({ operation: { type: "get", ...field(words, database) }, shape: "text" }),
  },
  hgetall: whole("all"),
  hincrby: {
    arity: 4,
    read: (words, database) => ({
      operation: { type: "add", ...field(words, database), delta: words.int64(3) },
      shape: "integer",
    }),
  },
  hincrbyfloat: {
    arity: 4,
    read: (words, database) => ({
      operation: { type: "addDecimal", ...field(words, database), increment: words.bytes(3) },
      shape: "text",
    }),
  },
  hkeys: whole("names"),
  hlen: {
    arity: 2,
    read: (words, database) => ({ operation: { type: "countFields", database, key: words.key(1) }, shape: "integer" }),
  },
  hmget: onFields("getMany", -3),
  hmset: setFields(false),
  hset: setFields(true),
  hsetnx: {
    arity: 4,
    read(words, database) {
      const how = { value: words.bytes(3), condition: "ifAbsent", returnPrevious: false, expiry: clear } as const;
      return { operation: { type: "set", ...field(words, database), ...how }, shape: "wasSet" };
    },
  },
  hvals: whole("values"),
};
